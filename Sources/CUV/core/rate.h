// SPDX-License-Identifier: MIT
// Measures how fast a stream moves bytes. Large reads, writes and windows save CPU time, but cost memory and delay
// other streams, so only a stream that has proven fast gets them. The rate is the lower one of the last two intervals,
// and 0 for the first 2 MiB. Even a reader that reads nothing takes a burst into the buffers on its path. Pure.
#ifndef CUV_RATE_H
#define CUV_RATE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/// Initialize it with zeros. Rates are in KiB per millisecond, which is about MB/s.
typedef struct cuv_rate {
    uint32_t since_ms;   ///< when the current interval began; wraps around
    uint32_t bytes;      ///< in the current interval
    uint32_t total;      ///< in the earlier intervals, until it reaches CUV_RATE_PROOF
    uint16_t last;       ///< the rate of the last interval
    uint16_t sustained;
} cuv_rate;

/// The engine's only answers to "is this transfer large?", in bytes.
enum {
    CUV_SHORT = 4096,          ///< up to this, a burst is a message, and overtakes transfers
    CUV_LONG = 32 * 1024,      ///< beyond this, it is a transfer, which may get a lane
    CUV_LARGE = 128 * 1024,    ///< it fills the buffers of a path, and is worth a loan or a connection of its own
    CUV_RATE_PROOF = 2 << 20,  ///< the buffers of its path cannot fake its rate any more
};

enum {
    CUV_RATE_INTERVAL_MS = 10,
    CUV_RATE_BRISK = 16,   ///< for larger reads and writes, which hold memory only briefly
    CUV_RATE_FAST = 64,    ///< for larger windows
};

static inline void cuv_rate_add(cuv_rate *rate, size_t bytes, uint64_t now_ms) {
    uint32_t elapsed_ms = (uint32_t)now_ms - rate->since_ms;
    if (elapsed_ms >= CUV_RATE_INTERVAL_MS) {
        uint16_t measured = (uint16_t)(rate->bytes / 1024 / elapsed_ms);
        if (rate->total < CUV_RATE_PROOF) rate->total += rate->bytes;
        if (rate->total >= CUV_RATE_PROOF) rate->sustained = measured < rate->last ? measured : rate->last;
        rate->last = measured;
        rate->since_ms = (uint32_t)now_ms;
        rate->bytes = 0;
    }
    rate->bytes += (uint32_t)bytes;
}

/// Returns how many bytes the stream moves in a millisecond; 0 after a pause.
static inline size_t cuv_rate_per_ms(const cuv_rate *rate, uint64_t now_ms) {
    bool has_paused = (uint32_t)now_ms - rate->since_ms > 10 * CUV_RATE_INTERVAL_MS;
    return has_paused ? 0 : (size_t)rate->sustained * 1024;
}

static inline bool cuv_rate_reaches(const cuv_rate *rate, size_t least, uint64_t now_ms) {
    return cuv_rate_per_ms(rate, now_ms) >= least * 1024;
}

#endif
