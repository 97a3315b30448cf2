// SPDX-License-Identifier: MIT
// Distinguishes a lossy path from a congested one. Lanes help only on a lossy path: on a congested one, more
// connections would share the same bandwidth. Congestion fills a queue before it drops packets, which lengthens the
// round trip. So retransmissions count as loss only if the round trip is near its minimum, and was so shortly before.
// Pure: callers pass the time.
#ifndef PATH_LOSS_H
#define PATH_LOSS_H

#include "cuv_stream.h"

/// Initialize it with zeros.
typedef struct path_loss {
    uint64_t sampled_ms;
    uint64_t began_ms;        ///< when sampling began again after a pause
    uint64_t full_ms;         ///< when the path last had a queue, or lost packets just after it
    uint32_t retransmitted;   ///< the connection's count of retransmissions at the last sample
} path_loss;

/// Samples a connection whose sender has a backlog. Returns true if packets were lost without any sign of congestion.
bool path_loss_sample(path_loss *loss, cuv_path_stats path, uint64_t now_ms);

#endif
