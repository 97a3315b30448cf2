// SPDX-License-Identifier: MIT
// The congestion window of CUBIC (RFC 9438) with HyStart, in packets. Pure.
#ifndef SIMULATION_CUBIC_H
#define SIMULATION_CUBIC_H

#include <stdbool.h>
#include <stdint.h>

enum { CUBIC_INITIAL_WINDOW = 10 };

typedef struct cubic {
    uint64_t window;
    uint64_t threshold;     ///< of slow start
    uint64_t before_loss;   ///< the window that the curve returns to
    uint64_t origin;        ///< the plateau of the curve
    uint64_t plateau_ms;    ///< when it is reached, from `epoch_ns`
    uint64_t epoch_ns;      ///< 0: the curve has not begun
    uint64_t credit;        ///< acknowledgements since the window last grew
    uint64_t reno_window;   ///< in thousandths of a packet
} cubic;

static inline uint64_t cubic_cube_root(uint64_t value) {
    uint64_t root = 0;
    for (uint64_t bit = 1 << 20; bit > 0; bit /= 2)
        if ((root + bit) * (root + bit) * (root + bit) <= value) root += bit;
    return root;
}

/// Call it for each acknowledged packet while the window limits the sender.
static inline void cubic_grow(cubic *c, uint64_t now_ns, uint64_t round_trip_ns) {
    if (c->window < c->threshold) {
        c->window += 1;
        return;
    }

    // The window is origin + 0.4 × seconds³.
    if (c->epoch_ns == 0) {
        c->epoch_ns = now_ns;
        c->origin = c->before_loss > c->window ? c->before_loss : c->window;
        c->plateau_ms = cubic_cube_root((c->origin - c->window) * 2500000000ULL);
        c->reno_window = c->window * 1000;
    }
    int64_t ms = (int64_t)((now_ns - c->epoch_ns + round_trip_ns) / 1000000) - (int64_t)c->plateau_ms;
    int64_t target = (int64_t)c->origin + ms * ms * ms / 2500000000LL;
    c->reno_window += (529 + c->window / 2) / c->window;
    if (target < (int64_t)c->reno_window / 1000) target = (int64_t)c->reno_window / 1000;

    uint64_t per_packet = target > (int64_t)c->window ? c->window / ((uint64_t)target - c->window) : 100 * c->window;
    if (c->before_loss == 0 && per_packet > 20) per_packet = 20;
    if (++c->credit < per_packet || c->credit < 2) return;
    c->credit = 0;
    c->window += 1;
}

static inline void cubic_back_off(cubic *c) {
    c->before_loss = c->window < c->before_loss ? c->window * 85 / 100 : c->window;
    c->threshold = c->window * 7 / 10 > 2 ? c->window * 7 / 10 : 2;
    c->window = c->threshold;
    c->epoch_ns = 0;
}

/// Shrinks a window that was not used (RFC 2861).
static inline void cubic_decay(cubic *c, uint64_t window) {
    if (window < CUBIC_INITIAL_WINDOW) window = CUBIC_INITIAL_WINDOW;
    if (window >= c->window) return;
    if (c->threshold < c->window * 3 / 4) c->threshold = c->window * 3 / 4;
    c->window = window;
    c->epoch_ns = 0;
}

#endif
