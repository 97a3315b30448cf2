// SPDX-License-Identifier: MIT
// What the two ends of a pair of streams know about each other. A Unix socket cannot be reset, so its peer would see an
// end. Any thread.
#ifndef CUV_PAIR_H
#define CUV_PAIR_H

#include <stdbool.h>

typedef struct cuv_pair cuv_pair;

/// Creates what two ends share. Returns NULL when out of memory. Each end calls cuv_pair_free once.
cuv_pair *cuv_pair_new(void);
/// Notes that an end of the pair was aborted. No effect with NULL.
void cuv_pair_break(cuv_pair *pair);
/// Returns whether an end of the pair was aborted; false for NULL.
bool cuv_pair_is_broken(const cuv_pair *pair);
/// Called once for each end. No effect with NULL.
void cuv_pair_free(cuv_pair *pair);

#endif
