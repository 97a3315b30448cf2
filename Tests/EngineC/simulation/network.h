// SPDX-License-Identifier: MIT
// A network in virtual time: links, and connections that behave like TCP with CUBIC on Linux. It uses integers only, so
// a seed repeats a run on every machine. A process runs one network, and frees nothing of it.
#ifndef SIMULATION_NETWORK_H
#define SIMULATION_NETWORK_H

#include "check.h"
#include "core/stream_core.h"

/// Times are in nanoseconds.
static const uint64_t MS = 1000000, SECOND = 1000000000;

typedef struct link_shape {
    uint32_t mbit;
    uint32_t round_trip_us;
    uint32_t queue_us;
    uint32_t loss_percent;   ///< of the data packets, in each direction
    uint32_t burst_bytes;    ///< a token bucket lets so many pass at once
} link_shape;

typedef struct network_link network_link;

/// Starts the clock, and returns the loop that it drives.
cuv_loop *network_start(uint64_t seed);
uint64_t network_now(void);
/// Runs until `is_done` returns true. Returns false if the clock reaches `deadline` first.
bool network_run(uint64_t deadline, bool (*is_done)(void *ctx), void *ctx);

network_link *network_link_new(link_shape shape);
link_shape network_shape(const network_link *link);
/// Returns both ends of an open connection. Without a link, it is on loopback. `ends[0]` is on the link's near side.
void network_connect(network_link *link, cuv_stream *ends[2]);
/// Gives an end the large buffers of a program that sets no limits.
void network_enlarge_buffers(cuv_stream *end);
/// Drops the packets of all connections that the link has now, until `until`.
void network_silence(network_link *link, uint64_t until);
/// Resets both ends of these connections.
void network_reset(network_link *link);

#endif
