// SPDX-License-Identifier: MIT
// Tells a path that loses packets from one that is full. A full path loses them when its queue overflows, and more
// connections would only share the same speed. Pure: callers pass the time.
#ifndef LANE_LOSS_H
#define LANE_LOSS_H

#include "net/tcp_pace.h"

/// Initialize it with zeros.
typedef struct lane_loss {
    uint64_t sampled_ms;
    uint64_t began_ms;        ///< the first sample after a pause
    uint64_t full_ms;         ///< when the path last had a queue, or lost packets just after it
    uint32_t retransmitted;   ///< at the last sample
} lane_loss;

/// Takes a sample of a connection whose sender has a backlog. Returns whether it shows loss without a queue.
bool lane_loss_sample(lane_loss *loss, cuv_path path, uint64_t now_ms);

#endif
