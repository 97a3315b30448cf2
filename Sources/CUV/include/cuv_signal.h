// SPDX-License-Identifier: MIT
// Delivers signals on a loop. Loop thread only.
#ifndef CUV_SIGNAL_H
#define CUV_SIGNAL_H

#include "cuv_loop.h"

/// A watcher for one signal. cuv_signal_watch creates it and cuv_signal_free frees it.
typedef struct cuv_signal cuv_signal;

/// Calls on_signal on the loop's thread each time signal `number` is delivered. Returns NULL with *error set on
/// failure. Loop thread only.
cuv_signal *cuv_signal_watch(
    cuv_loop *loop, int number, void (*on_signal)(void *ctx, int number), void *ctx, int *error);

/// Whether on_signal is running for a signal that the kernel has sent, as for a terminal's Ctrl-C, and no process.
bool cuv_signal_is_from_kernel(const cuv_signal *signal);

/// Stops and frees the watcher. Without a watcher, the signal is then discarded. Loop thread only.
void cuv_signal_free(cuv_signal *signal);

#endif
