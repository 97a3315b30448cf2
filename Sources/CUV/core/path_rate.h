// SPDX-License-Identifier: MIT
// Estimates the rate of a path that an ingress hides from the sender. Pure.
//
// A ping follows the tunnel's bytes through the same buffers, so its answer shows when they have arrived. That gives a
// lower bound for the rate. If the ping has waited in a queue, the bytes that can have been in it give an upper bound.
// The estimate changes only as far as these bounds require, so a small sample does not lower it.
//
// A shaper lets a short burst pass at line rate, so small samples overestimate its path. So a queue behind a large
// burst also sets a ceiling, which lasts for a while.
#ifndef PATH_RATE_H
#define PATH_RATE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/// The bytes between two pings.
typedef struct path_sample {
    uint64_t in_tunnel;
    uint64_t total;      ///< also on lanes
    uint64_t burst;      ///< those of `total` since the last long pause
    uint64_t began_ns;   ///< when the first one entered the tunnel
    uint64_t last_ns;    ///< and the last one
} path_sample;

/// Initialize it with zeros.
typedef struct path_rate {
    uint64_t per_second;   ///< the estimate in bytes; 0: unknown
    uint64_t ceiling;
    uint64_t ceiling_end_ns;
    uint64_t sent_ns;      ///< when bytes were last sent, also on lanes
    path_sample current;
    path_sample pinged;    ///< until the ping's answer
    uint64_t ping_ns;      ///< identifies that ping: each session on the connection sends its own
} path_rate;

void path_rate_record_sent(path_rate *rate, size_t count, bool is_in_tunnel, uint64_t now_ns);
void path_rate_record_ping(path_rate *rate, uint64_t ping_ns);
/// `queued_ns`: by how much the ping's round trip has exceeded the shortest one.
void path_rate_record_answer(path_rate *rate, uint64_t ping_ns, uint64_t queued_ns);
/// Returns the estimate, or the ceiling if that is lower.
uint64_t path_rate_sustained(const path_rate *rate, uint64_t now_ns);

#endif
