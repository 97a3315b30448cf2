// SPDX-License-Identifier: MIT
// A WebSocket stream. Loop thread only.
#ifndef WS_STREAM_H
#define WS_STREAM_H

#include "core/stream_core.h"
#include "cuv_timer.h"
#include "cw_ws_frame.h"

typedef struct ws_stream {
    cuv_stream base;
    cuv_timer *close_timer;    // timeout for the answer to our close frame, otherwise NULL
    cuv_timer *idle_timer;     // see cuv_ws_keep_alive, otherwise NULL
    uint32_t idle_position;    // payload bytes in both directions when it last fired; only changes matter
    bool has_pinged_idle;      // a ping was sent at that position
    uint64_t left;             // payload bytes of the current frame that are still to come
    cw_ws_header frame;        // header of the current frame
    // The part of an incomplete header that was received, and its length in bytes.
    uint8_t head[CW_WS_HEADER_MAX];
    uint8_t head_count;
    uint32_t pongs;            // number of pongs received
    bool in_frame;             // `frame` is valid, and its payload is not complete
    bool in_message;           // a fragment was received, but not the last one of the message
    bool message_empty;        // the current message has no payload so far
    bool client;
    bool half_close;
    bool close_sent;           // nothing may follow our close frame (RFC 6455 5.5.1)
    bool close_taken;          // received bytes are ignored: the peer sent a close frame, or did not answer ours
} ws_stream;

bool ws_is_websocket(const cuv_stream *stream);
/// Sends a ping. Returns the number of pongs so far, to compare with ws_pong_count later.
uint32_t ws_ping(cuv_stream *stream);
uint32_t ws_pong_count(const cuv_stream *stream);
/// Makes cuv_stream_close send no close frame. A peer that is still sending treats that frame as an error, but not the
/// carrier's EOF after a half-close.
void ws_omit_close_frame(cuv_stream *stream);

#endif
