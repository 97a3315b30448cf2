// SPDX-License-Identifier: MIT
// A yamux session (hashicorp yamux spec, version 0) on a carrier stream, and the streams of the session. The session
// collects the frames of a loop iteration in a batch and writes it to the carrier at once, as one WebSocket message.
// Data frames carry at most 64 KiB, on a slow path a few milliseconds of data. The streams take turns, short ones
// first, so no stream starves another. One slow stream never stops the session. Loop thread only.
#ifndef CUV_YAMUX_H
#define CUV_YAMUX_H

#include "cuv_stream.h"

/// A yamux session. cuv_yamux_new creates it. It is freed after on_closed.
typedef struct cuv_yamux cuv_yamux;

/// What a session has concluded, and what `value` of on_decision is then.
typedef enum cuv_decision {
    CUV_STREAM_WAITS_FOR_LANE,   ///< the bytes that it has sent in the tunnel
    CUV_STREAM_TAKES_LANE,       ///< the lane's id
    CUV_STREAM_BORROWS,          ///< the bytes of the loan
    CUV_PEER_IS_SILENT,          ///< the milliseconds since it was heard
    CUV_PATH_LOSES_PACKETS,      ///< how often it has lately done so without a queue, while bytes waited
} cuv_decision;

/// Callbacks of a session.
typedef struct cuv_yamux_events {
    /// Called when the peer opened a stream. Set an owner inside this call to accept the stream; otherwise the session
    /// refuses it with RST. Reading is off.
    void (*on_stream)(void *ctx, cuv_yamux *session, cuv_stream *stream);
    /// Called when the peer accepts no new streams. `code` is the peer's reason (docs/reference/protocol.md). Open
    /// streams continue. May be NULL.
    void (*on_go_away)(void *ctx, cuv_yamux *session, uint32_t code);
    /// Called after cuv_yamux_go_away, when the peer has read the GO_AWAY and all streams have ended: the peer opens no
    /// more streams. May be NULL.
    void (*on_served)(void *ctx, cuv_yamux *session);
    /// Called exactly once, as the last call. The session and its carrier are closed; streams that were open have ended
    /// with CUV_E_SESSION_LOST before. status is 0 after a clean end, and CUV_E_TIMEOUT if the peer was silent even
    /// after a ping.
    void (*on_closed)(void *ctx, cuv_yamux *session, int status);
    /// Called when the peer violated the protocol without doing harm, or opened more streams than max_streams. The
    /// session continues, or is about to end. Use it for counters only: do not call the session inside this call. May
    /// be NULL.
    void (*on_fault)(void *ctx, cuv_yamux *session);
    /// Called only with a lost_timeout_ms. `silent` is true when the peer did not answer a ping: the session accepts no
    /// new streams, and the open ones continue. It is false when the peer was heard again, and when a quiet peer has
    /// answered (cuv_yamux_awaits_answer). May be NULL.
    void (*on_silence)(void *ctx, cuv_yamux *session, bool silent);
    /// Called on a client, again and again, while `count` more lanes would help (cuv_lanes.h). May be NULL.
    void (*on_lanes_missing)(void *ctx, cuv_yamux *session, uint32_t count);
    /// Called once for each lane, before on_closed. status is 0 unless the lane broke. Use it for counters only: do not
    /// call the session inside this call. May be NULL.
    void (*on_lane_closed)(void *ctx, cuv_yamux *session, int status);
    /// Called when a session that resumes, or the one that it runs on, has lost its connection and waits for
    /// cuv_yamux_resume. `error` is 0 if the connection ended without one. on_silence follows, unless the session was
    /// silent already. If the wait is in vain, on_closed gets the same status. May be NULL.
    void (*on_cut)(void *ctx, cuv_yamux *session, int error);
    /// For the log only: do not call the session inside this call. `stream` is an id, or 0. May be NULL.
    void (*on_decision)(void *ctx, cuv_decision decision, uint32_t stream, uint64_t value);
} cuv_yamux_events;

/// The parameters of cuv_yamux_new. The durations that are required come from FailoverTiming.swift.
typedef struct cuv_yamux_config {
    bool client;   ///< this side dialed; it opens odd stream ids, the other side even ones from 2
    /// Maximum number of open streams. Above it, the session refuses the peer's streams with RST, and cuv_yamux_open
    /// fails with CUV_E_LIMIT. 0: 65,536.
    uint32_t max_streams;
    /// Maximum number of our streams that the peer has not acknowledged. Above it, new streams wait. 0: 256, the limit
    /// of the original Piko.
    uint32_t max_unacknowledged;
    /// Milliseconds without a byte from the peer until the session sends a ping. Required.
    uint32_t ping_interval_ms;
    /// Milliseconds without a byte from the peer after a ping until the session is lost. Required. The round trip of a
    /// peer that keeps answering late is added, up to 8,000.
    uint32_t ping_timeout_ms;
    /// Like ping_interval_ms, while the session has no streams. 0: the same as ping_interval_ms.
    uint32_t idle_ping_interval_ms;
    /// How long a client pings often after its last stream (cuv_liveness.h). Required with `resumes`.
    uint32_t watched_ms;
    /// How long a cut session waits for a new connection, unless lost_timeout_ms ends it earlier. A server with an
    /// open lane waits up to twice as long. Required with `resumes`.
    uint32_t cut_timeout_ms;
    /// Milliseconds without a byte from the peer until the session is lost, if that is later than a ping's timeout.
    /// The session then survives a network failure. If the peer was quiet, the session sends a ping before it opens a
    /// stream: new streams wait for the answer, or end unsent with CUV_E_GOING_AWAY.
    /// 0: the session is lost when a ping times out.
    uint32_t lost_timeout_ms;
    /// The peer still serves streams that we open before we read its GO_AWAY (this implementation does). If false, and
    /// the session is lost after a GO_AWAY, the streams that the peer has not acknowledged end with CUV_E_GOING_AWAY.
    bool peer_serves_late;
    /// For a server that resumes: cuv_yamux_awaits_answer treats the new session as one that has long been idle.
    bool starts_idle;
    /// Maximum number of lanes (cuv_lanes.h). 0: the peer does not know lanes.
    uint8_t max_lanes;
    /// Both ends have agreed that the session can continue on another connection. Needs a lost_timeout_ms.
    bool resumes;
    /// Each stream begins with the initial window, whatever earlier ones have needed.
    bool lends_no_windows;
} cuv_yamux_config;

/// Creates a session that owns `carrier` and replaces its reader, writer and owner. `events` must outlive the session
/// (static). Returns NULL only when out of memory; the caller then keeps the carrier. Loop thread only.
/// The carrier can be a stream of another session. Then this session does not use idle_ping_interval_ms: the pings of
/// the other session are enough. Both are silent together.
cuv_yamux *cuv_yamux_new(
    cuv_stream *carrier, const cuv_yamux_config *config, const cuv_yamux_events *events, void *ctx);

/// Opens a stream. You can write to it immediately: its SYN is sent with the first data of this loop iteration. Returns
/// NULL with *error set: CUV_E_GOING_AWAY, CUV_E_LIMIT, CUV_E_CLOSED or CUV_E_NO_MEMORY. Loop thread only.
/// The owner gets on_open when the peer acknowledges the stream, or on_closed. Two statuses mean that the peer has
/// certainly not processed the stream. CUV_E_REFUSED: it answered with RST first. CUV_E_GOING_AWAY: it had not accepted
/// the stream when it went away or fell silent, or when the session was lost.
cuv_stream *cuv_yamux_open(cuv_yamux *session, const cuv_owner *owner, void *ctx, int *error);

/// Delays the acknowledgement of a stream that the peer has opened. Call it inside on_stream. If the stream is aborted
/// before cuv_yamux_ack, the peer knows that nobody has processed it, and can send its data elsewhere. No effect on
/// streams that are not yamux streams. Loop thread only.
void cuv_yamux_hold_ack(cuv_stream *stream);
/// Returns whether the acknowledgement of the stream is delayed. Loop thread only.
bool cuv_yamux_holds_ack(const cuv_stream *stream);
/// Acknowledges the stream, or the one that it runs on. Call it before its data is passed on. Loop thread only.
void cuv_yamux_ack(cuv_stream *stream);

/// Sends GO_AWAY: the peer must not open new streams. `code` is the reason (docs/reference/protocol.md). Open streams
/// continue. Streams that the peer opens before it reads the GO_AWAY are still accepted. on_served follows.
/// Loop thread only.
void cuv_yamux_go_away(cuv_yamux *session, uint32_t code);

/// Sends a GO_AWAY that is only a note: `code` says what the peer should know, and both sides go on. The peer must know
/// the code (docs/reference/protocol.md). Loop thread only.
void cuv_yamux_note(cuv_yamux *session, uint32_t code);

/// Closes the session gracefully: sends GO_AWAY, and closes the carrier after sending its queue. Streams that are still
/// open end with CUV_E_SESSION_LOST. Loop thread only.
void cuv_yamux_close(cuv_yamux *session);

/// Closes the session immediately and resets the carrier. Loop thread only.
void cuv_yamux_abort(cuv_yamux *session);

/// Asks a peer that was quiet whether it is still there. Returns whether its answer is still due; on_silence
/// then follows with the result, unless the session ends. Only for sessions with a lost_timeout_ms; the others notice a
/// lost peer by themselves. Loop thread only.
bool cuv_yamux_awaits_answer(cuv_yamux *session);

/// Continues a session that resumes on another connection, and aborts its previous one. The peer does the same. No byte
/// is lost or repeated. Returns false if the session has ended; the caller then keeps the carrier. Loop thread only.
bool cuv_yamux_resume(cuv_yamux *session, cuv_stream *carrier);
/// Ends a session so that the peer discards all of its bytes that have not arrived yet. Call it right after
/// cuv_yamux_resume of this session, or of the one that it runs on, whose other streams continue. Loop thread only.
void cuv_yamux_abort_ahead(cuv_yamux *session);
/// Returns whether the session, or the one that it runs on, waits for a connection. Loop thread only.
bool cuv_yamux_is_cut(cuv_yamux *session);
/// Returns whether the session has streams, or on a client that resumes, had some since its last answered ping. Streams
/// that carry an idle session do not count. Loop thread only.
bool cuv_yamux_is_in_use(const cuv_yamux *session);
/// Returns whether the peer is silent, and the session has neither streams nor last bytes of any to deliver.
/// Loop thread only.
bool cuv_yamux_is_abandoned(cuv_yamux *session);
/// On a client that resumes: returns whether the server may still open streams without a probe. Loop thread only.
bool cuv_yamux_is_new(const cuv_yamux *session);
/// Returns whether `connection` is the lowest session below this one, or this one itself. Loop thread only.
bool cuv_yamux_runs_on(cuv_yamux *session, const cuv_yamux *connection);

/// Returns the number of streams that were not freed yet. Loop thread only.
uint32_t cuv_yamux_stream_count(const cuv_yamux *session);
/// Returns the last measured round trip time in nanoseconds, or 0 before the first measurement. Loop thread only.
uint64_t cuv_yamux_round_trip(const cuv_yamux *session);
/// Sends a ping to measure the round trip, unless one is under way or was just sent. Loop thread only.
void cuv_yamux_measure(cuv_yamux *session);
/// Sends a ping whose timeout makes the peer silent, unless one is under way. Loop thread only.
void cuv_yamux_check_peer(cuv_yamux *session);
/// Returns the carrier, or NULL after it has closed. Loop thread only.
cuv_stream *cuv_yamux_carrier(const cuv_yamux *session);
/// Returns how many bytes TCP retransmits in vain on the connection below all sessions. Loop thread only.
size_t cuv_yamux_stuck_bytes(const cuv_yamux *session);
/// Returns the time since the peer was last heard if something was sent since, and otherwise 0. Loop thread only.
uint64_t cuv_yamux_unanswered_ms(cuv_yamux *session);

/// Sets the maximum number of bytes by which the receive windows of all sessions of the process can grow together.
/// Default: 512 MiB. Call it before the first session is created. Any thread.
void cuv_yamux_limit_windows(uint64_t bytes);

/// Returns how many bytes the stream's window takes now, without a copy into its queue; SIZE_MAX for other streams.
/// Loop thread only.
size_t cuv_yamux_room(const cuv_stream *stream);
/// Returns the session of a yamux stream, or NULL for other streams. Loop thread only.
cuv_yamux *cuv_yamux_session(const cuv_stream *stream);
/// Returns what the session of a yamux stream knows of its path, or NULL for other streams. Loop thread only.
const struct cuv_path *cuv_yamux_path(const cuv_stream *stream);
/// For a transfer that is about to leave the session. If the path had a long queue, its window returns to the initial
/// size, and the next stream gets no loan. No effect on streams that are not yamux streams. Loop thread only.
void cuv_yamux_yield(cuv_stream *stream, bool yields);
/// Records when the stream has last carried bytes of its user, unlike pings and acknowledgements; at first, that is
/// when it opened. 0: the user has left. No effect on streams that are not yamux streams. Loop thread only.
void cuv_yamux_record_use(cuv_stream *stream, uint64_t at_ms);
/// Returns the latest such time of the session's other open streams, or 0. It visits them all. Loop thread only.
uint64_t cuv_yamux_last_neighbor_use(const cuv_stream *stream);
/// Returns the id of a yamux stream, or 0 for other streams. Loop thread only.
uint32_t cuv_yamux_stream_id(const cuv_stream *stream);

#endif
