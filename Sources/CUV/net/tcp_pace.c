// SPDX-License-Identifier: MIT
// Implements tcp_pace.h. Loop thread only.
#include "tcp_pace.h"

#include <uv.h>

#include "tcp.h"

enum {
    NEARBY_US = 1000,      // a path with a shorter round trip is near
    NEARBY_QUEUE_MS = 1,   // for both the frame and the unsent bytes of a near path
    LOOPBACK_SEGMENT = 16 * 1024,
    MAX_SATURATION = 4,    // measurements in a row; pacing of a near path begins at half of this
    FRAME_MS = 3,
    // The loop refills the kernel's queue when half of it is left. If the queue held less than this many milliseconds
    // of data, a busy machine would refill it too late and lose throughput.
    UNSENT_MS = 10,
    LARGEST_FRAME = 64 * 1024,
    SMALLEST_SEGMENT = 536,
    HEADERS = 20,          // bytes of the yamux and WebSocket headers of a frame
    RECORD = 16 * 1024,    // maximum payload of a TLS record
    RECORD_HEADERS = 22,   // overhead of a TLS record
};

cuv_pacing_limits cuv_pacing_limits_for(cuv_path_stats path) {
    bool is_near = path.shortest_us < NEARBY_US;
    if (is_near && (!path.is_saturated || path.segment >= LOOPBACK_SEGMENT)) return (cuv_pacing_limits){0};
    if (!path.rate || path.rate * FRAME_MS / 1000 >= LARGEST_FRAME) return (cuv_pacing_limits){0};

    uint64_t frame = path.rate * (is_near ? NEARBY_QUEUE_MS : FRAME_MS) / 1000;
    // The frame is rounded down to whole packets, because the congestion window counts packets, not bytes.
    uint64_t segment = path.segment > SMALLEST_SEGMENT ? cuv_smaller(path.segment, LARGEST_FRAME) : SMALLEST_SEGMENT;
    uint64_t wire = (frame > segment ? frame / segment : 1) * segment;
    uint64_t unsent = path.rate * (is_near ? NEARBY_QUEUE_MS : UNSENT_MS) / 1000;
    return (cuv_pacing_limits){
        .frame = (uint32_t)(wire - HEADERS - RECORD_HEADERS * (wire / RECORD + 1)),
        .unsent = (uint32_t)cuv_smaller(unsent > segment ? unsent : segment, CUV_TCP_UNSENT)};
}

cuv_path_stats cuv_tcp_read_path_stats(cuv_stream *stream) {
    stream = cuv_stream_bottom(stream);
    if (stream->ops != &cuv_tcp_ops || (stream->flags & CUV_S_CLOSING)) return (cuv_path_stats){0};
    return cuv_tcp_fd_read_path_stats(cuv_tcp_fd(cuv_tcp_of(stream)));
}

uint32_t cuv_tcp_update_pacing(cuv_stream *stream) {
    stream = cuv_stream_bottom(stream);
    if (stream->ops != &cuv_tcp_ops || (stream->flags & CUV_S_CLOSING)) return 0;
    cuv_tcp *tcp = cuv_tcp_of(stream);
    cuv_path_stats path = cuv_tcp_fd_read_path_stats(cuv_tcp_fd(tcp));
    // The kernel's queue of a paced connection is often empty for a moment.
    if (path.is_saturated && tcp->saturation < MAX_SATURATION) tcp->saturation += 1;
    if (!path.is_saturated && tcp->saturation > 0) tcp->saturation -= 1;
    path.is_saturated = tcp->saturation >= (tcp->is_paced ? 1 : MAX_SATURATION / 2);

    cuv_pacing_limits pace = cuv_pacing_limits_for(path);
    if (pace.frame || tcp->is_paced) cuv_tcp_bound_unsent(stream, pace.frame ? (int)pace.unsent : CUV_TCP_UNSENT);
    // A window update releases much data at once. Without pacing, Cubic would send it as one burst, overflow the queue
    // of the slowest link, and stay slow for many seconds.
    if (pace.frame && !tcp->is_paced && path.shortest_us >= NEARBY_US) cuv_tcp_fd_enable_pacing(cuv_tcp_fd(tcp));
    tcp->is_paced = pace.frame > 0;
    return pace.frame;
}
