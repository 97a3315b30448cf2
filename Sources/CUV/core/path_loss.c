// SPDX-License-Identifier: MIT
// Implements path_loss.h.
#include "path_loss.h"

enum {
    RECOVERY_ROUND_TRIPS = 3,   // retransmissions within this many round trips of queueing delay count as congestion
    STALE_MS = 1000,            // an older sample does not show the queue at the time of a loss
};

bool path_loss_sample(path_loss *loss, cuv_path_stats path, uint64_t now_ms) {
    uint64_t recovery_ms = (uint64_t)RECOVERY_ROUND_TRIPS * path.round_trip_us / 1000;
    bool is_recent = loss->sampled_ms && now_ms - loss->sampled_ms < STALE_MS;
    bool has_lost = is_recent && path.retransmitted != loss->retransmitted;
    bool has_queue = path.round_trip_us > path.shortest_us + path.shortest_us / 4;
    bool was_full = loss->full_ms && now_ms - loss->full_ms <= recovery_ms;

    if (!is_recent) loss->began_ms = now_ms;
    // At first, the round trip still includes the delayed acknowledgements of short messages.
    bool is_settled = now_ms - loss->began_ms >= 2ull * path.shortest_us / 1000;

    loss->sampled_ms = now_ms;
    loss->retransmitted = path.retransmitted;
    if (has_lost ? has_queue || was_full : has_queue && is_settled) loss->full_ms = now_ms;
    return has_lost && !has_queue && !was_full;
}
