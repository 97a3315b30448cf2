// SPDX-License-Identifier: MIT
// Helpers for the tests of the tunnel's carriers: a loop that the test turns by hand, streams in memory, and peers that
// count and check what they receive. Single-threaded.
#ifndef _GNU_SOURCE
#define _GNU_SOURCE 1   // memmem
#endif
#ifndef TUNNEL_SUPPORT_H
#define TUNNEL_SUPPORT_H

#include <uv.h>

#include "check.h"
#include "core/loop_uv.h"
#include "core/stream_core.h"

/// Turns the loop once, without waiting. From its first turn on, a thread's monotonic clock advances by 2 ms at most
/// between two readings, so that no timeout expires while the test waits for a processor.
void turn(cuv_loop *loop);
/// Turns the loop until `done(ctx)` is true; fails the test after `seconds`.
void turn_until(cuv_loop *loop, bool (*done)(void *), void *ctx, double seconds);
/// Turns the loop for the given time.
void turn_for(cuv_loop *loop, double seconds);
/// Advances the monotonic clock of this thread.
void skip_time(int seconds);
/// From now on, this thread's monotonic clock moves only by skip_time and advance_time. Use `turn` then, never a wait.
void freeze_time(void);
void advance_time(int milliseconds);
/// Stops the loop, waits for its end, and checks that nothing is left.
void end_loop(cuv_loop *loop);

/// What remains of a tap after it is freed.
typedef struct tap_rest {
    bool gone;
    uint8_t *out;          ///< the test frees it
    size_t out_count;
} tap_rest;

/// A stream without a peer: what is written to it is captured, and what is fed arrives as its bytes.
typedef struct tap {
    cuv_stream base;
    uint8_t *out;          ///< what was written
    size_t out_count, out_capacity;
    int writes;
    bool blocked;          ///< writes count as queued until tap_unblock
    bool shut, closed, aborted;
    bool *gone;            ///< set when the memory is freed
    tap_rest *rest;        ///< filled in then; may be NULL
} tap;

tap *tap_new(cuv_loop *loop);
/// Bytes arrive from the peer, in pieces of `step` bytes (0: at once).
void tap_feed(tap *t, const void *bytes, size_t count, size_t step);
void tap_unblock(tap *t);
void tap_forget(tap *t);

/// Two connected streams. Bytes arrive `delay_ms` later (0: next turn); at most `capacity` bytes are on their way, and
/// the rest is queued.
void pipe_new(cuv_loop *loop, uint32_t delay_ms, size_t capacity, cuv_stream **a, cuv_stream **b);

/// Two ends of a TCP connection over loopback.
void tcp_pair(cuv_loop *loop, cuv_stream **a, cuv_stream **b);

/// A pseudo-random byte for each position of a stream, so that a reader can check any piece.
void pattern_fill(uint8_t *to, size_t count, uint64_t seed, uint64_t place);
bool pattern_holds(const uint8_t *bytes, size_t count, uint64_t seed, uint64_t place);

/// A small repeatable random generator.
uint64_t next_random(uint64_t *state);

#endif
