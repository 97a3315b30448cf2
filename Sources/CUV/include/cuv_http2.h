// SPDX-License-Identifier: MIT
// An HTTP/2 session (RFC 9113) on a carrier stream. Each HTTP/2 stream looks like a connection that carries a single
// HTTP/1.1 message in each direction, so its user needs to know nothing about HTTP/2. Trailers travel as trailers of a
// chunked body, and WebSockets (RFC 8441) as an upgrade. Loop thread only.
#ifndef CUV_HTTP2_H
#define CUV_HTTP2_H

#include "cuv_stream.h"

/// An HTTP/2 session. cuv_http2_new creates it. It is freed after on_closed.
typedef struct cuv_http2 cuv_http2;

/// Callbacks of a session.
typedef struct cuv_http2_events {
    /// Called when the client has sent the head of a request. Set an owner inside this call to accept the stream;
    /// otherwise the session refuses it. Reading is off. Only servers get this call.
    void (*on_stream)(void *ctx, cuv_http2 *session, cuv_stream *stream);
    /// Called when a request was malformed or its head too long. The client got a RST_STREAM or a 431. May be NULL.
    void (*on_refused)(void *ctx, cuv_http2 *session);
    /// Called once when the client has reset too many streams, or a proxy has sent too many malformed requests. It gets
    /// a GOAWAY, and the session closes with CUV_E_LIMIT after its open streams. May be NULL.
    void (*on_retired)(void *ctx, cuv_http2 *session);
    /// Called when the last stream has ended. May be NULL.
    void (*on_idle)(void *ctx, cuv_http2 *session);
    /// Called exactly once, as the last call. The session and its carrier are closed. status is 0 after a clean end,
    /// CUV_E_PROTOCOL if the peer violated the protocol, CUV_E_LIMIT if it flooded the session, CUV_E_TIMEOUT if it did
    /// not complete a head in time, or the error of the carrier.
    void (*on_closed)(void *ctx, cuv_http2 *session, int status);
} cuv_http2_events;

/// The parameters of cuv_http2_new. 0 selects the default.
typedef struct cuv_http2_config {
    bool client;                  ///< this side sends the requests
    uint32_t max_streams;         ///< maximum number of open streams of the peer; 0: 1,000
    uint32_t max_header_bytes;    ///< maximum length of a head; longer requests get a 431. 0: 1 MiB
    uint32_t head_timeout_ms;     ///< time for a complete head; 0: no limit
    uint32_t idle_timeout_ms;     ///< longest pause within a gRPC message; 0: no limit
    bool websockets;              ///< clients may open WebSockets (RFC 8441)
    bool is_proxy;                ///< the peer is a trusted proxy, whose streams belong to many clients
} cuv_http2_config;

/// Creates a session that owns `carrier` and replaces its reader, writer and owner. `events` must outlive the session
/// (static). Bytes that the carrier has buffered are read first. Returns NULL only when out of memory; the caller then
/// keeps the carrier.
cuv_http2 *cuv_http2_new(
    cuv_stream *carrier, const cuv_http2_config *config, const cuv_http2_events *events, void *ctx);

/// Opens a stream for one request, as a client. Returns NULL with *error set: CUV_E_GOING_AWAY, CUV_E_LIMIT,
/// CUV_E_CLOSED or CUV_E_NO_MEMORY. The owner's on_closed gets CUV_E_REFUSED if the server has certainly not processed
/// the request.
cuv_stream *cuv_http2_open(cuv_http2 *session, const cuv_owner *owner, void *ctx, int *error);

/// Tells the peer to open no new streams. Open streams finish, then the session closes. A server still accepts streams
/// that the client opened before it learnt this; a second call refuses them.
void cuv_http2_go_away(cuv_http2 *session);
/// Closes the session immediately. Open streams end with CUV_E_SESSION_LOST.
void cuv_http2_abort(cuv_http2 *session);

/// Finds out where a client's first request goes, before a session reads it. `bytes` begin with the client's preface.
/// Writes the host, and the value of `field` if the request has it, as strings of at most `room` bytes with a final 0.
/// Returns false if the head of the first request is not complete. Any thread.
bool cuv_http2_peek(const uint8_t *bytes, size_t count, const char *field, char *host, char *value, size_t room);

/// Returns whether the session is over and only waits until the peer has read the last bytes.
bool cuv_http2_is_closing(const cuv_http2 *session);

/// Returns the number of open streams.
uint32_t cuv_http2_stream_count(const cuv_http2 *session);

#endif
