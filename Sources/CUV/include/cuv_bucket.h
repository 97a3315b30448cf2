// SPDX-License-Identifier: MIT
// A token bucket that limits the bytes which several flows of one loop copy together. Loop thread only.
#ifndef CUV_BUCKET_H
#define CUV_BUCKET_H

#include "cuv_loop.h"

typedef struct cuv_bucket cuv_bucket;

/// Creates a bucket without a limit. Returns NULL only when out of memory.
cuv_bucket *cuv_bucket_new(cuv_loop *loop);
/// Frees a bucket that no flow uses any more.
void cuv_bucket_free(cuv_bucket *bucket);

/// Sets the limit, also for running flows. 0 disables it.
void cuv_bucket_set_rate(cuv_bucket *bucket, uint64_t bytes_per_second);
/// Counts bytes that were sent without waiting. They delay the flows by a second at most.
void cuv_bucket_charge(cuv_bucket *bucket, size_t count);
/// Returns for how many milliseconds at least one flow has waited.
uint64_t cuv_bucket_waited_ms(const cuv_bucket *bucket);

#endif
