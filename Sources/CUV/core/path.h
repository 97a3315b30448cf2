// SPDX-License-Identifier: MIT
// Pacing keeps a download from delaying the other streams of its connection. Bytes in the kernel's send queue cannot be
// overtaken, and a fixed limit does not suit all links: 128 KiB are no delay on loopback, but half a second at 2
// Mbit/s. So the limits are set in time. The congestion window and the round trip give the path's rate. A frame holds
// 3 ms of data at that rate, rounded down to whole packets. The kernel may queue 10 ms of unsent data. Both are at
// least one packet, and never above the defaults. Fast paths are not paced. On a near path, both hold 1 ms, and only
// while the path is saturated: a delayed acknowledgement makes an idle one look slow. Linux only; elsewhere nothing
// changes. Loop thread only.
#ifndef CUV_PATH_H
#define CUV_PATH_H

#include "stream_core.h"

/// Initialize it with zeros.
typedef struct cuv_path {
    uint32_t frame;       ///< payload of one write on a slow path; 0 on a fast one
    uint32_t paced_ms;    ///< when that was measured; wraps around
    uint8_t saturation;   ///< how often bytes lately waited for the path
} cuv_path;

/// Queue sizes for a path. Both are 0 if it is so fast that the default sizes cause no delay.
typedef struct cuv_pacing_limits {
    uint32_t frame;    ///< payload of one write
    uint32_t unsent;   ///< unsent bytes that the system keeps
} cuv_pacing_limits;

/// Returns the queue sizes for a path. Pure.
cuv_pacing_limits cuv_pacing_limits_for(cuv_path_stats path);

/// Measures the path from time to time, and adjusts `frame` and the connection's limit for unsent bytes.
void cuv_path_pace(cuv_path *path, cuv_stream *connection);

#endif
