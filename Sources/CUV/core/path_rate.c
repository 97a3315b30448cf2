// SPDX-License-Identifier: MIT
// Implements path_rate.h.
#include "path_rate.h"

#include "rate.h"

enum {
    RESOLUTION_NS = 1000000,   // added to each time, so that jitter cannot make a path look very fast
    QUEUE_NS = 5000000,        // a shorter delay may come from a busy machine
    PAUSE_NS = 10000000,       // a longer gap between two writes ends a burst
    IDLE_NS = 100000000,       // after this pause, the queue of a burst has usually drained
    CEILING_S = 30,
};

static uint64_t per_second(uint64_t bytes, uint64_t nanoseconds) { return bytes * 1000000 / (nanoseconds / 1000); }

void path_rate_record_sent(path_rate *rate, size_t count, bool is_in_tunnel, uint64_t now_ns) {
    if (now_ns - rate->sent_ns > IDLE_NS) rate->current.burst = 0;
    rate->sent_ns = now_ns;
    rate->current.burst += count;
    rate->current.total += count;
    if (!is_in_tunnel) return;

    // A pause does not measure the path, so only the bytes after it give the lower bound.
    if (now_ns - rate->current.last_ns > PAUSE_NS) rate->current.in_tunnel = 0;
    if (rate->current.in_tunnel == 0) rate->current.began_ns = now_ns;
    rate->current.in_tunnel += count;
    rate->current.last_ns = now_ns;
}

void path_rate_record_ping(path_rate *rate, uint64_t ping_ns) {
    rate->ping_ns = ping_ns;
    rate->pinged = rate->current;
    rate->current = (path_sample){0};
}

void path_rate_record_answer(path_rate *rate, uint64_t ping_ns, uint64_t queued_ns) {
    if (ping_ns != rate->ping_ns) return;
    path_sample sample = rate->pinged;
    rate->pinged = (path_sample){0};
    if (sample.in_tunnel == 0) return;

    uint64_t lower = per_second(sample.in_tunnel, ping_ns - sample.began_ns + queued_ns + RESOLUTION_NS);
    if (rate->per_second < lower) rate->per_second = lower;
    if (queued_ns <= QUEUE_NS) return;

    uint64_t upper = per_second(sample.total, queued_ns - QUEUE_NS + RESOLUTION_NS);
    if (rate->per_second > upper) rate->per_second = upper;

    uint64_t ceiling = per_second(sample.burst, queued_ns - QUEUE_NS + RESOLUTION_NS);
    if (sample.burst < CUV_LARGE || (ping_ns < rate->ceiling_end_ns && ceiling >= rate->ceiling)) return;
    rate->ceiling = ceiling;
    rate->ceiling_end_ns = ping_ns + CEILING_S * 1000000000ull;
}

uint64_t path_rate_sustained(const path_rate *rate, uint64_t now_ns) {
    return now_ns < rate->ceiling_end_ns && rate->ceiling < rate->per_second ? rate->ceiling : rate->per_second;
}
