// SPDX-License-Identifier: MIT
// One-shot timers of a loop. Arming a timer again is cheap: a connection uses one timer for all its timeouts.
// Loop thread only.
#ifndef CUV_TIMER_H
#define CUV_TIMER_H

#include "cuv_loop.h"

/// A timer. The caller owns it until cuv_timer_free.
typedef struct cuv_timer cuv_timer;

/// Creates a timer that is not armed. on_fire runs on the loop's thread. Returns NULL only when out of memory.
/// Loop thread only.
cuv_timer *cuv_timer_new(cuv_loop *loop, void (*on_fire)(void *ctx), void *ctx);

/// Arms the timer, or changes its time: it fires once after `milliseconds` (0: in the next loop iteration).
/// Loop thread only.
void cuv_timer_arm(cuv_timer *timer, uint64_t milliseconds);

/// Disarms the timer: it does not fire until it is armed again. Loop thread only.
void cuv_timer_disarm(cuv_timer *timer);

/// Returns whether the timer is armed. Loop thread only.
bool cuv_timer_is_armed(const cuv_timer *timer);

/// Frees the timer, if there is one, and sets *timer to NULL. It does not fire any more, and ctx is not used again.
/// Allowed inside on_fire. Loop thread only.
void cuv_timer_free(cuv_timer **timer);

#endif
