// SPDX-License-Identifier: MIT
// Implements path.h. Loop thread only.
#include "path.h"

enum {
    PACE_MS = 50,          // time between two measurements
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
        .unsent = (uint32_t)cuv_smaller(unsent > segment ? unsent : segment, CUV_MAX_UNSENT)};
}

void cuv_path_pace(cuv_path *path, cuv_stream *connection) {
    uint32_t now = (uint32_t)cuv_loop_now_ms(connection->loop);
    if (now - path->paced_ms < PACE_MS) return;
    path->paced_ms = now;

    cuv_path_stats stats = cuv_stream_path(connection);
    // The kernel's queue of a paced connection is often empty for a moment.
    if (stats.is_saturated && path->saturation < MAX_SATURATION) path->saturation += 1;
    if (!stats.is_saturated && path->saturation > 0) path->saturation -= 1;
    stats.is_saturated = path->saturation >= (path->frame ? 1 : MAX_SATURATION / 2);

    // A window update releases much data at once. Unless the kernel spreads it, Cubic would send it as one burst,
    // overflow the queue of the slowest link, and stay slow for many seconds.
    cuv_pacing_limits pace = cuv_pacing_limits_for(stats);
    cuv_unsent_limit slow = {.bytes = pace.unsent, .is_exact = true, .spreads = stats.shortest_us >= NEARBY_US};
    if (pace.frame) cuv_stream_limit_unsent(connection, slow);
    else if (path->frame) cuv_stream_limit_unsent(connection, (cuv_unsent_limit){.bytes = CUV_MAX_UNSENT});
    path->frame = pace.frame;
}
