// SPDX-License-Identifier: MIT
// Pacing keeps a download from delaying the other streams of its connection. Bytes in the kernel's send queue cannot be
// overtaken, and a fixed limit does not suit all links: 128 KiB are no delay on loopback, but half a second at 2
// Mbit/s. So the limits are set in time. The congestion window and the round trip give the path's rate. A frame holds
// 3 ms of data at that rate, rounded down to whole packets. The kernel may queue 10 ms of unsent data. Both are at
// least one packet, and never above the defaults. Fast paths are not paced. On a near path, both hold 1 ms, and only
// while the path is saturated: a delayed acknowledgement makes an idle one look slow. Linux only; elsewhere nothing
// changes. Loop thread only.
#ifndef CUV_TCP_PACE_H
#define CUV_TCP_PACE_H

#include "cuv_stream.h"

/// What the system has measured of a connection's path.
typedef struct cuv_path_stats {
    uint64_t rate;          ///< bytes per second that the congestion window allows; 0: unknown
    uint32_t segment;       ///< payload of a full packet
    uint32_t shortest_us;   ///< shortest round trip
    uint32_t round_trip_us; ///< smoothed round trip
    uint32_t retransmitted; ///< packets that were retransmitted so far
    bool is_saturated;      ///< bytes wait for the path
} cuv_path_stats;

/// Queue sizes for a path. Both are 0 if it is so fast that the default sizes cause no delay.
typedef struct cuv_pacing_limits {
    uint32_t frame;    ///< payload of one write
    uint32_t unsent;   ///< unsent bytes that the system keeps
} cuv_pacing_limits;

/// Returns the queue sizes for a path. Pure.
cuv_pacing_limits cuv_pacing_limits_for(cuv_path_stats path);

/// Returns the path of the TCP connection below `stream`; all 0 if there is none.
cuv_path_stats cuv_tcp_read_path_stats(cuv_stream *stream);

/// Measures the path of the TCP connection below `stream`, and adjusts its limit for unsent bytes. Returns the payload
/// for one write, or 0 for no limit.
uint32_t cuv_tcp_update_pacing(cuv_stream *stream);

#endif
