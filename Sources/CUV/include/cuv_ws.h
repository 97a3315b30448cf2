// SPDX-License-Identifier: MIT
// A WebSocket (RFC 6455) as a stream, after its HTTP upgrade. The payloads of its binary messages are the bytes of the
// stream; the boundaries between messages have no meaning. The HTTP upgrade is done in Swift.
#ifndef CUV_WS_H
#define CUV_WS_H

#include "cuv_stream.h"

/// The parameters of cuv_ws_wrap.
typedef struct cuv_ws_config {
    bool client;        ///< this side dialed: mask sent frames, reject masked ones; false: the reverse
    /// Both ends agreed that an empty binary message half-closes one direction (an extension of Piko). If false,
    /// cuv_stream_shut sends a close frame.
    bool half_close;
} cuv_ws_config;

/// Creates a WebSocket stream that owns `carrier`. The carrier must be open and its upgrade head consumed; its buffered
/// bytes are the first frames. The WebSocket replaces the carrier's reader, writer and owner. Closing one of the two
/// streams closes the other. Returns NULL only when out of memory; the caller then keeps the carrier. Loop thread only.
/// Each write becomes one binary message. The WebSocket answers pings and counts pongs. A text message or a malformed
/// frame is CUV_E_PROTOCOL. A close frame is answered and counts as EOF. EOF of the carrier without a close frame
/// counts as EOF too, but is CUV_E_TRUNCATED with `half_close`, unless the peer has half-closed before. A reset of the
/// carrier is an error. The WebSocket has no queue of its own: the carrier queues the bytes.
cuv_stream *cuv_ws_wrap(cuv_stream *carrier, const cuv_ws_config *config, const cuv_owner *owner, void *ctx);

/// Sends a ping every 10 s while the WebSocket is idle, so that proxies keep it open. No pong is required. No effect on
/// other streams. Loop thread only.
void cuv_ws_keep_alive(cuv_stream *stream);

#endif
