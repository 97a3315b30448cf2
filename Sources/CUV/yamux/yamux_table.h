// SPDX-License-Identifier: MIT
// The streams of a yamux session by id: a hash table with open addressing and linear probing. It allocates memory only
// for the first stream, and can shrink. A peer chooses its ids, so the hash multiplies them by a random odd number of
// the session: this prevents deliberate collisions. The table owns its slots, not the streams. Loop thread only.
#ifndef YAMUX_TABLE_H
#define YAMUX_TABLE_H

#include <stdint.h>

struct yamux_stream;

typedef struct yamux_table {
    struct yamux_stream **slots;
    uint32_t count;
    uint32_t seed;   ///< random odd factor of the hash
    uint8_t bits;    ///< the table has 2^bits slots, or none while `slots` is NULL
} yamux_table;

void yamux_table_init(yamux_table *table, uint32_t random);
void yamux_table_free(yamux_table *table);

/// Returns the stream with this id, or NULL.
struct yamux_stream *yamux_table_find(const yamux_table *table, uint32_t id);

/// Adds a stream whose id is not in the table. Returns 0 or CUV_E_NO_MEMORY.
int yamux_table_add(yamux_table *table, struct yamux_stream *stream);

/// Removes a stream, which must be in the table.
void yamux_table_remove(yamux_table *table, const struct yamux_stream *stream);

/// Frees slots that are not needed any more. This moves every entry, so call it rarely.
void yamux_table_shrink(yamux_table *table);

#endif
