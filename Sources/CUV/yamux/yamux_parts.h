// SPDX-License-Identifier: MIT
// Functions that the yamux_*.c files share. Not for other files. Loop thread only.
// They run no callbacks of the user, unless a comment says so. So the stream or session that was passed in still exists
// afterwards.
#ifndef YAMUX_PARTS_H
#define YAMUX_PARTS_H

#include "yamux_types.h"

static inline uint64_t session_now_ms(const cuv_yamux *session) { return cuv_loop_now_ms(session->loop); }
static inline bool yamux_is_silent(const cuv_yamux *session) { return session->life.state == CUV_PEER_SILENT; }
static inline bool yamux_is_pinging(const cuv_yamux *session) { return session->pings.answered != session->pings.last; }

static inline cuv_yamux *outermost_session(cuv_yamux *session) {
    while (session->below) session = session->below;
    return session;
}

// yamux_out.c: builds frames, collects them in batches and writes the batches to the carrier.
/// Appends a frame without payload to the batch. It is sent at the end of this loop iteration.
void yamux_put(cuv_yamux *session, uint8_t type, uint16_t flags, uint32_t id, uint32_t length);
/// Schedules the batch to be sent at the end of this loop iteration.
void yamux_leave_soon(cuv_yamux *session);
/// Like yamux_put, for a frame that is not urgent: it is sent with the next urgent frame, or alone after a short time.
void yamux_put_lazily(cuv_yamux *session, uint8_t type, uint16_t flags, uint32_t id, uint32_t length);
/// Sends up to `wanted` bytes of the spans in data frames, until the carrier is full. The first frame carries SYN if it
/// was not sent yet. The send window must allow `wanted` bytes. Returns how many bytes were sent.
size_t yamux_send(yamux_stream *stream, const cuv_span *spans, int spans_count, size_t wanted);
/// Appends a data frame to the batch, outside of any window. Returns room for its payload, or NULL.
uint8_t *yamux_put_data(cuv_yamux *session, uint32_t id, uint32_t count);
/// Returns whether the carrier has queued so little that data may follow.
bool yamux_has_room(const cuv_yamux *session);
/// Writes the batch to the carrier.
void yamux_write_batch(cuv_yamux *session);
/// Schedules a frame for the end of this loop iteration. `what`: YAMUX_SYN_DUE, YAMUX_GRANT_DUE or YAMUX_FIN_DUE.
void yamux_due(yamux_stream *stream, uint32_t what);
/// Sends the scheduled frames of all streams now.
void yamux_speak(cuv_yamux *session);
/// Adds the stream to the streams that take turns in sending, if it has queued data and a send window.
void yamux_enlist(yamux_stream *stream);
/// Sends queued data while the carrier has room. Calls on_drain.
void yamux_pump(cuv_yamux *session);
/// Sends everything that is scheduled. This is the session's `flush` hook.
void yamux_run_flush(cuv_hook *hook);
/// Returns whether new streams must wait for memory. The session's timer then checks again.
bool yamux_awaits_memory(cuv_yamux *session);
/// Records that the stream no longer waits for the peer's ACK, so that another stream can open.
void yamux_acknowledged(yamux_stream *stream);

// yamux_in.c
/// The carrier's on_read. `ctx` is the session. Runs callbacks of the user.
size_t yamux_on_read(void *ctx, cuv_stream *carrier, const uint8_t *bytes, size_t count);

// yamux_stream.c: the life cycle of a stream.
/// Creates a stream and adds it to the table. Returns NULL only when out of memory.
yamux_stream *yamux_stream_new(cuv_yamux *session, uint32_t id, const cuv_owner *owner, void *ctx);
/// Charges the memory that the stream holds besides its queued and buffered bytes.
void yamux_charge_extra_bytes(yamux_stream *stream);
/// Removes sent bytes from the stream's queue.
void yamux_drop_sent(yamux_stream *stream, size_t count);
/// Sends the stream's SYN now, if it is due.
void yamux_put_due_syn(yamux_stream *stream);
/// Like yamux_put_due_syn, but only if the budget is too short for a full first window.
void yamux_ask_small_window(yamux_stream *stream);
/// Ends the stream if both directions have ended, and its bytes on lanes have arrived.
void yamux_settle(yamux_stream *stream);
/// Sends FIN if it was requested and the queue is empty.
void yamux_try_fin(yamux_stream *stream);
/// Handles the peer's FIN. Runs callbacks of the user.
void yamux_take_fin(yamux_stream *stream);
/// Handles the peer's RST.
void yamux_take_reset(yamux_stream *stream);
/// Sends RST if the peer knows the stream, fails the stream with `error` (0: it was already closed gracefully), and
/// ends it.
void yamux_reset(yamux_stream *stream, int error);
/// Ends the stream without sending a frame, because the session has ended.
void yamux_stream_lose(yamux_stream *stream);
/// Ends all streams whose SYN was not sent with CUV_E_GOING_AWAY, because the peer accepts no new streams.
void yamux_refuse_unsent(cuv_yamux *session);

// yamux_time.c
/// Makes sure that the session's timer fires at `at_ms` or earlier.
void yamux_need_timer(cuv_yamux *session, uint64_t at_ms);
void yamux_on_timer(void *ctx);
/// Measures the round trip time if the last measurement is old. Called when a receive window is in use: the value must
/// be known when the window is updated.
void yamux_measure(cuv_yamux *session);
/// Handles the answer to a ping. Runs callbacks of the user.
void yamux_take_pong(cuv_yamux *session, uint32_t opaque);
/// Makes sure that a session with a new stream sends its next ping in time. Returns whether the peer was quiet for so
/// long that the stream must wait for the answer to a ping, which this function sends.
bool yamux_check_quiet(cuv_yamux *session);
/// Records that bytes have arrived. Runs callbacks of the user.
void yamux_heard(cuv_yamux *session);
/// Shows the peer that its bytes arrive, if it has got nothing from us for a while.
void yamux_show_progress(cuv_yamux *session, size_t received);
/// Sends a ping after our GO_AWAY. The answer shows that the peer has read the GO_AWAY.
void yamux_confirm_go_away(cuv_yamux *session);
/// Start the timeout of a half-closed stream, and that of a closed stream.
void yamux_watch_half(yamux_stream *stream);
void yamux_watch_lingering(yamux_stream *stream);

/// Sends a ping. Without an answer, the peer counts as silent.
void yamux_ping_with_timeout(cuv_yamux *session);
/// Sends a ping that only measures.
void yamux_ping_without_timeout(cuv_yamux *session);
/// Makes the session silent now, with all sessions on its connection. Runs callbacks of the user.
void yamux_share_silence(cuv_yamux *session);
/// Calls `visit` for each session on a stream of this session.
void yamux_each_carried(cuv_yamux *session, void (*visit)(cuv_yamux *));

// yamux_resume.c
/// The carrier's on_cut and on_discard. `ctx` is the session. They run callbacks of the user.
void yamux_carrier_was_cut(void *ctx, int error);
void yamux_take_discard(void *ctx, uint32_t id);
/// Returns when a cut session stops waiting, or checks its lanes again.
uint64_t yamux_cut_deadline(const cuv_yamux *session);
/// Record that both directions of a stream have ended, and that a stream was freed. The latter may end a cut session.
void yamux_record_complete(cuv_yamux *session);
void yamux_record_release(cuv_yamux *session);
/// Call it after the FIN that completes a half-closed stream. A cut session then waits until that FIN has arrived.
void yamux_confirm_fin(cuv_yamux *session);
/// Call it before a client reports that it is served, because closing drops the unacknowledged bytes. Returns true if
/// there are some; the answer to a ping then leads to the report.
bool yamux_confirm_last_bytes(cuv_yamux *session);
/// Records that the peer has just answered, so that a stream may follow.
void yamux_record_use(cuv_yamux *session);
/// Returns whether the client of this server pings only rarely by now. It would not notice the loss of a new stream,
/// and only the client can resume. So its last ping is no reason to open one.
bool yamux_is_unwatched(cuv_yamux *session);

// yamux.c: the life cycle of a session.
/// Returns the session that `stream` carries, or NULL.
cuv_yamux *yamux_carried(const cuv_stream *stream);
/// Ends the session because the peer violated the protocol: sends GO_AWAY, then closes the carrier.
void yamux_protocol_error(cuv_yamux *session);
/// Ends the session: its streams fail. on_closed follows when the carrier has closed; the caller must close the
/// carrier.
void yamux_lose(cuv_yamux *session, int status);
/// The same, and aborts the carrier.
void yamux_abort(cuv_yamux *session, int status);
/// Calls on_served if we have sent GO_AWAY, the peer has read it and no stream is left. The session may have ended
/// afterwards, but its memory stays valid.
void yamux_tell_served(cuv_yamux *session);
/// Schedules on_closed for this loop iteration if the carrier and all streams are gone.
void yamux_finish_when_empty(cuv_yamux *session);
/// Counts a harmless violation of the protocol and calls on_fault. Too many of them end the session.
void yamux_oddity(cuv_yamux *session);
/// Calls on_fault. The user must not call the session inside it.
void yamux_tell_fault(cuv_yamux *session);

static inline void yamux_tell(const cuv_yamux *session, cuv_decision decision, uint32_t stream, uint64_t value) {
    if (session->events->on_decision) session->events->on_decision(session->ctx, decision, stream, value);
}

#endif
