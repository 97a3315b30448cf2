// SPDX-License-Identifier: MIT
// Resumable streams: streams that outlive their carrier. When the carrier breaks, the stream's users notice nothing but
// a pause. The owner gives the stream a new carrier, or aborts it. CWire's cw_resume.h describes the protocol.
#ifndef CUV_RESUME_H
#define CUV_RESUME_H

#include "cuv_stream.h"

/// Callbacks about the carriers of a resumable stream.
typedef struct cuv_resume_events {
    /// The carrier broke with `error`, or ended too early (CUV_E_CLOSED). Reads and writes wait until
    /// cuv_resume_continue. May be called again for each later carrier. Not called for a tunnel stream that was not
    /// accepted: the stream then fails.
    void (*on_lost)(void *ctx, cuv_stream *stream, int error);
    /// Called before on_released if the reader may have used early bytes (CW_RESUME_EARLY), and the peer was never
    /// heard. The peer may then ask whether it can send them again. May be NULL.
    void (*on_early_unconfirmed)(void *ctx);
    /// Called before on_released if the user has closed the stream, and the peer has acknowledged all of its bytes.
    /// The peer may still miss the last frame, and try to continue. May be NULL.
    void (*on_completed)(void *ctx);
    /// Called instead of on_completed if the stream has carried bytes, and has ended in another way. May be NULL.
    void (*on_cut_short)(void *ctx);
    /// The last call, after the owner's on_closed.
    void (*on_released)(void *ctx);
} cuv_resume_events;

/// Creates a resumable stream that owns `carrier`, which must be open. The peer does the same on its end. Returns NULL
/// only when out of memory; the caller then keeps the carrier. `events` must outlive the stream (static).
/// Loop thread only.
/// cuv_stream_close sends everything first, also on later carriers. cuv_stream_abort tells the peer, if there is a
/// carrier; otherwise the peer waits for this end until its own timeout.
cuv_stream *cuv_resume_new(
    cuv_stream *carrier, const cuv_resume_events *events, void *events_ctx, const cuv_owner *owner, void *ctx);

/// Lets a new stream borrow the window that earlier streams of its endpoint have needed, on any loop. `opening_ms`: how
/// long it took to open. Only the end that dialled knows that; it calls cuv_resume_watch first. Loop thread only.
void cuv_resume_set_endpoint(cuv_stream *stream, uint64_t hash, uint64_t opening_ms);

/// Continues the stream on another carrier, and ends the old one if it still has one. The stream owns the carrier from
/// now on. Loop thread only.
/// With `is_shared`, other streams share the carrier's connection: call cuv_resume_watch_size next. If either end has a
/// backlog, that counts as a large transfer, and neither sends data until the stream has moved or stays.
void cuv_resume_continue(cuv_stream *stream, cuv_stream *carrier, bool is_shared);

/// Tells the peer that this process is about to end. If the carrier breaks from now on, the peer's stream fails at once
/// instead of waiting. Loop thread only.
void cuv_resume_leave(cuv_stream *stream);
/// Announces a drain, in which the stream still resumes. Older peers take it for cuv_resume_leave. Loop thread only.
void cuv_resume_drain(cuv_stream *stream);
bool cuv_resume_peer_drains(const cuv_stream *stream);

/// Resets the stream as soon as the peer has acknowledged the end of our direction, unless the peer has ended too. The
/// peer's reader still gets all bytes and their end. Loop thread only.
void cuv_resume_end_with_own(cuv_stream *stream);

/// At the agent, once the service has ended its output: the service may have closed, and only its reset of further
/// bytes shows that. So the forward's end is not acknowledged until the release, or for a second. With `is_refused`,
/// the forward gets a reset instead. Both do nothing for other kinds of streams. Loop thread only.
void cuv_resume_hold_last_ack(cuv_stream *stream);
void cuv_resume_release_last_ack(cuv_stream *stream, bool is_refused);
/// The same before the agent has ended its direction: the forward gets all bytes and their end, and then CUV_E_RESET.
void cuv_resume_report_refusal(cuv_stream *stream);

/// Call it after cuv_yamux_ack: sends what had to wait for the acceptance. Does nothing for other kinds of streams.
void cuv_resume_accepted(cuv_stream *stream);

/// Ends the stream with `error`: it no longer waits for its peer. The peer is told `reason` (CW_RESUME_...) if there is
/// a carrier. Loop thread only.
void cuv_resume_give_up(cuv_stream *stream, int error, int reason);

/// Watches the path of each carrier that is a WebSocket. `on_stall` gets the events' context, and runs when the path
/// has stalled, and when it works again. The stream keeps its carrier meanwhile. Loop thread only.
void cuv_resume_watch(cuv_stream *stream, void (*on_stall)(void *ctx, bool is_stalled));
/// Sends no pings on this carrier while it is idle, because yamux sessions with pings of their own carry it all the
/// way. Call it after cuv_resume_watch or cuv_resume_continue. Loop thread only.
void cuv_resume_omit_idle_pings(cuv_stream *stream);
/// The session below the carrier has not worked for `silent_ms`. The path stalls unless it answers a ping at once.
/// Loop thread only.
void cuv_resume_suspect_path(cuv_stream *stream, uint64_t silent_ms);
/// Returns the milliseconds since the watched path was last known to work, or 0 if no response is missing. After the
/// loss of a carrier, it refers to that carrier. Loop thread only.
uint64_t cuv_resume_silent_ms(const cuv_stream *stream);

/// Calls `on_large` with the events' context, once, when a large transfer in either direction should leave its shared
/// connection. It may run inside a write, so it must not use the stream. The stream then sends little until
/// cuv_resume_continue or cuv_resume_cancel_move. A new carrier ends the watch. Loop thread only.
void cuv_resume_watch_size(cuv_stream *stream, void (*on_large)(void *ctx));
/// A carrier that works is about to be replaced, so its end is no failure. Returns false if the stream should stay: it
/// has no carrier, or the peer is about to end. Loop thread only.
bool cuv_resume_begin_move(cuv_stream *stream);
/// The stream keeps its carrier after all. Loop thread only.
void cuv_resume_cancel_move(cuv_stream *stream);

/// Passes bytes to the reader before those of the peer. Call it right after cuv_resume_new. Loop thread only.
void cuv_resume_preface(cuv_stream *stream, const uint8_t *bytes, size_t count);

/// Tells the peer that the connection is in use, before there is data to send. The end that dialled calls it at the
/// start. It also announces the codec, so the other end decides about compression. Loop thread only.
void cuv_resume_greet(cuv_stream *stream);

/// Zstandard, which the program provides. `create` returns a context for one loop, or NULL. The last two functions
/// return the number of bytes in `out`, or 0 if the input is invalid or the result exceeds `room`.
typedef struct cuv_codec {
    void *(*create)(void);
    void (*destroy)(void *context);
    size_t (*compress)(void *context, const void *bytes, size_t count, void *out, size_t room);
    size_t (*decompress)(void *context, const void *bytes, size_t count, void *out, size_t room);
} cuv_codec;

/// Call it before any loop starts.
void cuv_resume_set_codec(cuv_codec functions);

/// The bytes of a stream after compression, including those that were resent.
typedef struct cuv_compressed_sizes {
    uint64_t sent;
    uint64_t received;
} cuv_compressed_sizes;

/// Announces the codec on an accepted stream. Once both ends have done that, they compress. `sizes` must stay valid
/// until on_closed. Returns false without a codec, or if the stream is not resumable. Loop thread only.
bool cuv_resume_compress(cuv_stream *stream, cuv_compressed_sizes *sizes);

/// Returns how many written bytes the peer has not acknowledged, also after a failure; -1 if the stream is not
/// resumable. Loop thread only.
int64_t cuv_resume_unacknowledged(const cuv_stream *stream);
/// Returns false if the first carrier is a tunnel stream that was not accepted. Loop thread only.
bool cuv_resume_was_accepted(const cuv_stream *stream);
/// Returns whether the peer has ever sent something besides early bytes. Loop thread only.
bool cuv_resume_was_heard(const cuv_stream *stream);
/// Returns whether on_early_unconfirmed would be called if the stream ended now. Loop thread only.
bool cuv_resume_has_unconfirmed_early(const cuv_stream *stream);

/// Tells the peer of a stream that this end will not continue its connection, and closes the carrier. `reason`:
/// CW_RESUME_... Loop thread only.
void cuv_resume_refuse(cuv_stream *carrier, int reason);

#endif
