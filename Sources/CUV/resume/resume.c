// SPDX-License-Identifier: MIT
// A stream that continues on another carrier when its carrier breaks. cw_resume.c decides what is sent; this file keeps
// the bytes that the peer has not acknowledged, and moves them. Loop thread only.
#include "cuv_resume.h"

#include <uv.h>

#include "core/loop_uv.h"
#include "core/window.h"
#include "cuv_timer.h"
#include "cuv_yamux.h"
#include "cw_resume.h"
#include "path_monitor.h"
#include "resume_closing.h"
#include "resume_compression.h"
#include "resume_frames.h"
#include "resume_transfer.h"

enum {
    ACK_MS = 100,              // an ACK is sent after this time, unless data or a larger window was sent meanwhile
    MEASURE_NS = 1000000000,   // minimum time between two measurements of the round trip
    LARGEST_WINDOW = 16 << 20,
    MOVING_WINDOW = 16 * 1024, // unacknowledged bytes of a large transfer, while others share its carrier's connection
};

// What the earlier streams to or from an endpoint have shown. Any thread.
typedef struct endpoint_history {
    cuv_loans loans;
    _Atomic uint32_t opening_us;   // how long they took to open; it falls at once, and rises slowly
} endpoint_history;

typedef struct resumable {
    cuv_stream base;           // `carrier` is NULL while the stream waits for a new one, and after its end
    cw_resume end;
    cuv_queue kept;            // the bytes from end.acked on
    uint64_t room;             // maximum number of bytes that were sent and not acknowledged
    cuv_window window;
    cuv_growth growth;
    cuv_path path;             // from end to end
    uint64_t acks;             // the peer's ACK frames so far, including those that only report progress
    uint64_t measured_ns;      // when the last ping was sent
    cuv_timer *timer;          // exists only while an ACK or the peer's end is due
    path_monitor *watch;         // only at the end that dials
    void (*on_large)(void *ctx);
    resume_transfer transfer;  // with watch
    const cuv_resume_events *events;
    void *events_ctx;
    resume_compression compression;
    cuv_compressed_sizes *sizes;   // may be NULL
    bool is_codec_due;         // the codec was not announced on this carrier yet
    bool was_heard;            // the peer has sent something besides early bytes
    bool was_refused;          // it ended before its tunnel stream was accepted, so nothing has read its bytes
    bool is_large;             // on_large has run, and the stream has not left its carrier yet
    bool is_held;              // this end has not sent its first ACK on a shared carrier, so the peer sends no data
    bool has_backlog;          // the peer has reported one, or a large transfer was running when the path failed
    bool is_completed;         // see on_completed
    bool moves;                // this end replaces a carrier that works
    bool awaits_ack;           // a ping has asked the peer for an ACK
    bool is_closed;            // the user has closed the stream
    bool is_over;              // nothing more is exchanged with the peer
    bool leaves;               // this end is about to end
    bool drains;               // with `leaves`: it still takes another carrier
    bool has_told;             // the peer knows both, if this carrier does not break before
    bool holds_last_ack;       // see cuv_resume_hold_last_ack
    bool ends_with_own;        // the peer's direction is not awaited after the end of ours
} resumable;

// The number of resumable streams on all loops.
static _Atomic uint32_t open_count;

static resumable *resumable_of(const cuv_stream *stream) { return (resumable *)(uintptr_t)stream; }

static void report_large_transfer(resumable *r) {
    void (*on_large)(void *) = r->on_large;
    if (!on_large) return;
    r->on_large = NULL;
    r->is_large = true;
    cuv_yamux_yield(cuv_stream_bottom(&r->base), true);
    on_large(r->events_ctx);
}

static void detect_large_transfer(resumable *r, size_t count) {
    if (!r->watch) return;
    cuv_stream *shared = cuv_stream_bottom(&r->base);
    if (r->kept.count < count + CUV_LONG) resume_transfer_record_pause(&r->transfer, shared);
    bool is_large = resume_transfer_record(&r->transfer, shared, count, r->end.has_ended);
    if (is_large && r->on_large && !resume_transfer_stays(&r->transfer, shared)) report_large_transfer(r);
}

// Whether a large transfer was running when the path last worked. Older peers do not report their backlog.
static bool was_busy(const resumable *r) {
    return resume_transfer_was_large(&r->transfer, cuv_loop_now_ms(r->base.loop) - path_monitor_silent_ms(r->watch));
}

static bool has_unconfirmed_early(const resumable *r) { return r->end.early > 0 && !r->was_heard && !r->was_refused; }

// Sending.

// Returns the number of bytes that were written but not yet sent on this carrier, plus those in the carrier's queue.
static size_t unsent_bytes(const resumable *r) {
    const cuv_stream *carrier = r->base.carrier;
    size_t sent = carrier && r->end.is_ready ? (size_t)(r->end.sent - r->end.acked) : 0;   // END counts, too
    return (sent < r->kept.count ? r->kept.count - sent : 0) + (carrier ? cuv_stream_queued(carrier) : 0);
}

static uint64_t unacked_limit(const resumable *r) {
    return r->is_large ? MOVING_WINDOW : cuv_memory_buffer_limit(&r->base);
}

static size_t sendable_bytes(const resumable *r) {
    uint64_t count = cw_resume_sendable(&r->end), unacked = r->end.sent - r->end.acked;
    uint64_t max_unacked = cuv_smaller(r->room, unacked_limit(r));
    uint64_t room = max_unacked > unacked ? max_unacked - unacked : 0;
    return (size_t)cuv_smaller(cuv_smaller(count, room), CUV_QUEUE_HIGH);
}

// The peer's window says how much may be unacknowledged, but this end must keep those bytes in memory. So `room`
// follows the window only as far as the growth budget allows.
static void grow_send_room(resumable *r) {
    uint64_t wanted = r->end.limit > r->end.acked ? r->end.limit - r->end.acked : 0;
    if (wanted > LARGEST_WINDOW) wanted = LARGEST_WINDOW;
    if (wanted > r->room) r->room += cuv_growth_take(&r->growth, wanted - r->room);
}

// Sends one batch: an ACK if one is due, data, and the end. Returns false if there was no data.
static bool send_batch(resumable *r, bool more) {
    cuv_stream *carrier = r->base.carrier;
    size_t count = sendable_bytes(r);
    // The bytes stay in `kept` anyway, so the tunnel gets only what it can send now. One more byte is written, because
    // the tunnel calls on_drain only after it has queued something.
    size_t fits = cuv_yamux_room(carrier);
    if (count > fits && cuv_stream_queued(carrier) > 0) count = 0;
    if (count == 0 && !cw_resume_is_end_due(&r->end)) return false;
    path_monitor_record_sent(r->watch);

    // A compressed frame may exceed that room. Otherwise backpressure would make frames too small to shrink.
    size_t plain = resume_compressible_bytes(&r->compression, &r->end, count);
    size_t size = plain ? resume_send_compressed(&r->compression, carrier, &r->end, &r->kept, plain, more) : 0;
    if (size == 0) size = resume_send_buffered_data(carrier, &r->end, &r->kept, count > fits ? fits + 1 : count, more);
    if (r->sizes) r->sizes->sent += size;
    return count > 0;
}

// Announces that this end is about to exit. Waits while the tunnel stream is not accepted, because the first byte
// written would accept it.
static void send_leave_frame(resumable *r) {
    if (!r->base.carrier || cuv_yamux_holds_ack(r->base.carrier)) return;
    uint8_t out[2 * CW_RESUME_HEAD];
    size_t count = r->drains ? cw_resume_put_drain(out) : 0;
    count += cw_resume_put_leave(out + count);
    r->has_told = true;
    cuv_stream_write(r->base.carrier, out, count, false);
}

static bool is_last_ack_held(const resumable *r) { return r->holds_last_ack && r->end.peer_has_ended; }

static void send_ack(resumable *r) {
    if (r->is_held || is_last_ack_held(r) || !r->base.carrier) return;
    uint8_t out[CW_RESUME_ACK_SIZE + CW_RESUME_NUMBER_SIZE];
    size_t count = cw_resume_put_ack(&r->end, out);
    if (r->is_codec_due) count += cw_resume_put_number(out + count, CW_RESUME_CODECS, CW_RESUME_ZSTD);
    r->is_codec_due = false;
    cuv_stream_write(r->base.carrier, out, count, false);
}

static void release_hold(resumable *r) {
    if (!r->is_held) return;
    r->is_held = false;
    send_ack(r);
}

// The peer delays its ACK until a quarter of its window is used, which a small allowance never reaches. A ping gets
// the ACK at once.
static void ask_for_ack(resumable *r) {
    if (r->awaits_ack || !r->end.is_ready || r->end.sent - r->end.acked < unacked_limit(r)) return;
    r->awaits_ack = true;
    resume_send_control_frame(r->base.carrier, CW_RESUME_PING, cuv_now_ns());
}

// A partial compressed frame counts with its buffer, and with the plain bytes that it will bring.
static void charge_budget(resumable *r) {
    size_t unacked = r->end.is_ready ? (size_t)(r->end.sent - r->end.acked) : 0;
    const cuv_buf *partial = r->compression.partial;
    size_t held = unacked + cuv_queue_pinned(&r->kept);
    cuv_memory_set_extra_bytes(&r->base, held + (partial ? partial->capacity + r->end.plain : 0));
}

static void send_pending(resumable *r, bool more) {
    if (r->leaves && !r->has_told) send_leave_frame(r);
    if (r->is_held) return;
    while (r->base.carrier && cuv_stream_queued(r->base.carrier) < CUV_QUEUE_LOW && send_batch(r, more)) {}
    ask_for_ack(r);
    charge_budget(r);
}

// The timer. Until the user closes the stream, it sends a late ACK; then it limits the wait for the peer.

static void on_timer(void *ctx);

static void arm_timer(resumable *r, uint64_t milliseconds) {
    if (!r->timer) r->timer = cuv_timer_new(r->base.loop, on_timer, r);
    if (r->timer) cuv_timer_arm(r->timer, milliseconds);
}

// A closed stream's timer begins again with each progress. So when it fires, the stall is as long as the timeout.
static cuv_drain drain_at_timeout(const resumable *r) {
    cuv_drain drain = {.role = CUV_DRAIN_HOP, .undelivered = r->kept.count, .may_close = true};
    drain.stalled_ms = cuv_drain_timeout_ms(drain);
    return drain;
}

static void arm_close_timeout(resumable *r) {
    if (!is_last_ack_held(r)) arm_timer(r, drain_at_timeout(r).stalled_ms);
}

// The end.

// Whether the peer has acknowledged all our bytes and our END, and we expect no more bytes from it.
static bool is_delivered(const resumable *r) {
    return r->end.has_ended && r->end.acked == r->end.written && (r->end.peer_has_ended || r->ends_with_own);
}

// Stops all traffic with the peer. The last ACK is still sent: without it, the peer would ask for a new carrier. A
// tunnel stream that was not accepted is aborted instead, so that the node knows that the agent has not processed it.
static void end_exchange(resumable *r, int reason) {
    if (r->is_over) return;
    r->is_over = true;
    r->holds_last_ack = false;
    cuv_stream *carrier = r->base.carrier;
    bool is_accepted = carrier && !cuv_yamux_holds_ack(carrier);
    if (carrier && !is_accepted) r->was_refused = true;
    release_hold(r);
    if (is_accepted && reason >= 0) resume_send_control_frame(carrier, CW_RESUME_RESET, (uint64_t)reason);
    if (is_accepted && r->end.told != r->end.received) send_ack(r);
    r->base.carrier = NULL;
    path_monitor_set_carrier(r->watch, NULL);
    if (is_accepted) resume_end_carrier(carrier, is_delivered(r));
    else if (carrier) resume_abort_carrier(carrier);
    cuv_timer_free(&r->timer);
    cuv_queue_clear(r->base.loop, &r->kept);
    resume_drop_partial_frame(&r->compression, r->base.loop);
}

static void fail(resumable *r, int error, int reason);

static void finish_if_done(resumable *r) {
    bool is_broken_off = (r->base.flags & CUV_S_INCOMPLETE) && r->kept.count == 0;
    if (!r->is_over && r->was_heard) r->is_completed = is_broken_off || cw_resume_is_over(&r->end);
    if (is_broken_off) end_exchange(r, CW_RESUME_ABORTED);
    if (is_last_ack_held(r)) return;
    if (cw_resume_is_over(&r->end)) end_exchange(r, -1);
    else if (is_delivered(r)) fail(r, CUV_E_RESET, CW_RESUME_ABORTED);
    if (r->is_over && r->is_closed) cuv_stream_finish_soon(&r->base, r->end.peer_has_refused ? CUV_E_RESET : 0);
}

// Whether the peer has acknowledged all our bytes, except perhaps the END. If the END has arrived too, the peer has
// already forgotten the connection, so a failure to resume is not an error.
static bool is_complete(const resumable *r) {
    return r->is_closed && r->end.peer_has_ended && r->kept.count == 0;
}

// `reason`: the code of the RESET frame for the peer, or -1 to send none.
static void fail(resumable *r, int error, int reason) {
    if (r->is_over) return;
    if (is_complete(r)) error = 0;
    end_exchange(r, reason);
    if (error) cuv_stream_deliver_break(&r->base, error);
    cuv_stream_finish_soon(&r->base, error);
}

static void release_last_ack(resumable *r) {
    r->holds_last_ack = false;
    if (r->end.told != r->end.received) send_ack(r);
    finish_if_done(r);
    if (r->is_closed && r->base.carrier) arm_close_timeout(r);
}

static void expire(resumable *r) {
    if (cuv_stream_check_stall(&r->base, drain_at_timeout(r)) == CUV_DRAIN_CLOSE)
        fail(r, CUV_E_TIMEOUT, CW_RESUME_ABORTED);
}

static void on_timer(void *ctx) {
    resumable *r = ctx;
    cuv_timer_free(&r->timer);
    if (is_last_ack_held(r)) release_last_ack(r);
    else if (r->is_closed) expire(r);
    else if (r->end.told != r->end.received) send_ack(r);
}

// Receiving.

// Enlarges the window if the bytes exceed it: the peer may ignore a small first window, or learn of it too late.
// cw_resume.c still enforces the protocol's initial limit.
static void count_received(resumable *r, uint32_t count) {
    uint32_t excess = count > r->window.open ? count - r->window.open : 0;
    r->window.size += excess;
    r->window.open += excess;
    r->end.allowed += excess;
    cuv_window_receive(&r->window, count);
}

static void deliver(resumable *r, const cw_resume_event *event) {
    detect_large_transfer(r, event->count);
    count_received(r, (uint32_t)event->count);
    if (cuv_stream_deliver(&r->base, event->bytes, event->count)) fail(r, CUV_E_NO_MEMORY, CW_RESUME_ABORTED);
}

static void handle_data(resumable *r, const cw_resume_event *event) {
    path_monitor_record_received(r->watch, event->count);
    if (r->sizes) r->sizes->received += event->count;
    if (event->kind != CW_RESUME_COMPRESSED) return deliver(r, event);

    cuv_buf *plain;
    int error = resume_decompress(&r->compression, r->base.loop, &r->end, event, &plain);
    if (error) return fail(r, error, CW_RESUME_ABORTED);
    charge_budget(r);
    if (!plain) return;

    cw_resume_event data = cw_resume_take_plain(&r->end, plain->bytes, r->end.plain);
    deliver(r, &data);
    cuv_buf_give(r->base.loop, plain);
}

// If the peer's END has arrived but the reader has not got it yet, the received data is complete. Then only writing
// fails.
static void handle_reset(resumable *r, uint64_t reason) {
    bool is_unread = r->end.peer_has_ended && !(r->base.flags & (CUV_S_END_TOLD | CUV_S_CLOSING));
    int error = reason == CW_RESUME_ABORTED ? CUV_E_RESET : CUV_E_FORGOTTEN;
    // The agent has withheld its last ACK. On a new carrier, the same reset only says that the connection is over.
    if (r->watch && r->end.is_ready && error == CUV_E_RESET && is_complete(r)) cuv_stream_break(&r->base, error);
    if (!is_unread) {
        fail(r, error, -1);
        return;
    }
    end_exchange(r, -1);
    cuv_stream_break_writing(&r->base, error);
}

// On a shared carrier, the peer's first ACK shows whether there is a backlog. It would fill the buffers of an ingress,
// and all other streams of the connection would wait behind it.
static void check_backlog(resumable *r) {
    if (r->has_backlog || r->kept.count >= CUV_LONG) report_large_transfer(r);
    if (r->is_large) return;

    release_hold(r);
    send_pending(r, false);
    cuv_stream_set_queued(&r->base, unsent_bytes(r));
}

static void handle_ack(resumable *r, size_t count) {
    cuv_queue_drop(r->base.loop, &r->kept, count);
    if (count > 0 || r->end.sent == r->end.acked) path_monitor_record_ack(r->watch, r->end.sent - r->end.acked);
    r->awaits_ack = false;
    grow_send_room(r);
    r->acks += 1;
    if (r->is_closed && (count > 0 || r->kept.count > 0)) arm_close_timeout(r);
    send_pending(r, false);
    cuv_stream_set_queued(&r->base, unsent_bytes(r));
}

// A peer that sends pings but does not read gets no more answers once the carrier's queue is full.
static void answer_ping(resumable *r, uint64_t number) {
    if (cuv_stream_queued(r->base.carrier) >= CUV_QUEUE_HIGH) return;
    resume_send_control_frame(r->base.carrier, CW_RESUME_PONG, number);
    if (r->end.told != r->end.received) send_ack(r);
}

// The jitter counts here, so that the window grows even if both ends are on one machine: the bytes still pass through
// several processes.
static void handle_pong(resumable *r, uint64_t sent_ns) {
    cuv_path_learn(&r->path, cuv_now_ns() - sent_ns + CUV_PATH_JITTER_NS);
}

static void handle_frame(resumable *r, const cw_resume_event *event) {
    switch (event->kind) {
    case CW_RESUME_EARLY:
    case CW_RESUME_COMPRESSED:
    case CW_RESUME_DATA: handle_data(r, event); break;
    case CW_RESUME_ACK: handle_ack(r, event->count); break;
    case CW_RESUME_END:
        if (r->holds_last_ack) arm_timer(r, CUV_DRAIN_BRIEF_MS);
        cuv_stream_deliver_end(&r->base);
        break;
    case CW_RESUME_RESET: handle_reset(r, event->number); break;
    case CW_RESUME_BACKLOG: r->has_backlog = true; break;
    case CW_RESUME_PING: answer_ping(r, event->number); break;
    case CW_RESUME_PONG: handle_pong(r, event->number); break;
    default: break;
    }
}

static void send_or_schedule_ack(resumable *r) {
    uint64_t pending = r->end.received - r->end.told;
    if (pending == 0) return;
    if (r->end.peer_has_ended || r->is_closed) send_ack(r);
    else if (!r->timer) arm_timer(r, ACK_MS);
}

// A callback can end the stream or replace its carrier. The rest of the bytes is then discarded.
static size_t carrier_read(void *ctx, cuv_stream *carrier, const uint8_t *bytes, size_t count) {
    resumable *r = ctx;
    for (size_t used = 0; used < count && r->base.carrier == carrier;) {
        cw_resume_event event;
        int part = cw_resume_read(&r->end, bytes + used, count - used, &event);
        if (part < 0) {
            fail(r, CUV_E_PROTOCOL, CW_RESUME_ABORTED);
            return count;
        }
        used += (size_t)part;
        if (event.kind && event.kind != CW_RESUME_EARLY) r->was_heard = true;
        handle_frame(r, &event);
    }
    if (r->base.carrier == carrier && r->is_held && r->end.is_ready) check_backlog(r);
    if (r->base.carrier == carrier) send_or_schedule_ack(r);
    finish_if_done(r);
    return count;
}

// Carriers.

static void handle_carrier_loss(resumable *r, int error, bool was_accepted) {
    CUV_ASSERT(r->base.carrier && !r->is_over);
    r->has_backlog = was_busy(r);
    r->base.carrier = NULL;
    path_monitor_set_carrier(r->watch, NULL);
    cuv_timer_free(&r->timer);
    cw_resume_restart(&r->end);
    resume_drop_partial_frame(&r->compression, r->base.loop);
    r->base.queued = unsent_bytes(r);
    cuv_memory_set_extra_bytes(&r->base, 0);
    error = error ? error : CUV_E_CLOSED;
    r->was_refused = !was_accepted;
    // The peer of a tunnel stream that was not accepted does not know that the connection exists.
    if (!was_accepted) fail(r, error, -1);
    else if (r->end.peer_leaves && !r->moves) handle_reset(r, CW_RESUME_UNKNOWN);
    else r->events->on_lost(r->events_ctx, &r->base, error);
}

// During a move, the peer ends the old carrier as soon as it has the new one.
static void carrier_ended(void *ctx, cuv_stream *carrier) {
    resumable *r = ctx;
    if (!r->moves) return cuv_stream_abort(carrier);
    resume_end_replaced_carrier(carrier);
    handle_carrier_loss(r, 0, true);
}

static void carrier_closed(void *ctx, cuv_stream *carrier, int status) {
    handle_carrier_loss(ctx, status, !cuv_yamux_holds_ack(carrier));
}

static void carrier_drained(void *ctx, cuv_stream *carrier) {
    (void)carrier;
    resumable *r = ctx;
    send_pending(r, false);
    cuv_stream_set_queued(&r->base, unsent_bytes(r));
}

static void carrier_write_broke(void *ctx, cuv_stream *carrier, int error) {
    (void)ctx;
    (void)error;
    cuv_stream_abort(carrier);
}

static const cuv_reader carrier_reader = {.on_read = carrier_read, .on_end = carrier_ended};
static const cuv_writer carrier_writer = {.on_drain = carrier_drained, .on_broken = carrier_write_broke};
static const cuv_owner carrier_owner = {.on_closed = carrier_closed};

static void attach_carrier(resumable *r, cuv_stream *carrier) {
    CUV_ASSERT(!r->is_over && !r->moves && !r->is_large);
    r->base.carrier = carrier;
    cuv_stream_take_over(carrier, &carrier_owner, &carrier_writer, &carrier_reader, r);
    cuv_stream_read_start(carrier);
}

// A peer that was never heard may be asking whether the connection exists, and then expects the ACK first. One write
// keeps both frames together.
static void send_ack_with_backlog(resumable *r, cuv_stream *carrier) {
    uint8_t out[CW_RESUME_ACK_SIZE + CW_RESUME_NUMBER_SIZE];
    cw_resume_put_ack(&r->end, out + (r->was_heard ? CW_RESUME_NUMBER_SIZE : 0));
    cw_resume_put_number(out + (r->was_heard ? 0 : CW_RESUME_ACK_SIZE), CW_RESUME_BACKLOG, r->kept.count);
    cuv_stream_write(carrier, out, sizeof out, false);
}

void cuv_resume_continue(cuv_stream *stream, cuv_stream *carrier, bool is_shared) {
    resumable *r = resumable_of(stream);
    if (r->is_over) {
        int reason = has_unconfirmed_early(r) ? CW_RESUME_EXPIRED : CW_RESUME_UNKNOWN;
        cuv_resume_refuse(carrier, r->is_completed ? CW_RESUME_ABORTED : reason);
        return;
    }
    cuv_stream *old = r->base.carrier;
    if (old) r->has_backlog = was_busy(r);
    // Only the end that dials knows whether the old carrier has stalled.
    bool may_work = old && (r->watch ? r->moves : !cuv_yamux_holds_ack(old));
    if (may_work) resume_end_replaced_carrier(old);
    else if (old) resume_abort_carrier(old);
    if (r->end.peer_has_ended) r->holds_last_ack = false;
    r->moves = false;
    r->is_large = false;
    r->is_held = is_shared;
    r->is_codec_due = r->end.decompresses;   // the old carrier may have lost the announcement
    r->on_large = NULL;
    cw_resume_restart(&r->end);
    resume_drop_partial_frame(&r->compression, r->base.loop);
    cuv_path_move(&r->path);
    r->measured_ns = 0;   // the old carrier may have lost the ping, and the window cannot grow without a round trip
    attach_carrier(r, carrier);
    path_monitor_set_carrier(r->watch, carrier);
    path_monitor_record_sent(r->watch);   // the peer begins each carrier with an ACK
    if (!r->watch && r->kept.count >= CUV_LONG) send_ack_with_backlog(r, carrier);
    else send_ack(r);
    r->has_told = false;
    if (r->leaves) send_leave_frame(r);
    if (r->is_closed) arm_close_timeout(r);
}

static void announce_exit(resumable *r, bool drains) {
    if (r->is_over || (r->leaves && !r->drains)) return;
    r->leaves = true;
    r->drains = drains;
    send_leave_frame(r);
}

void cuv_resume_leave(cuv_stream *stream) { announce_exit(resumable_of(stream), false); }
void cuv_resume_drain(cuv_stream *stream) { announce_exit(resumable_of(stream), true); }
bool cuv_resume_peer_drains(const cuv_stream *stream) { return resumable_of(stream)->end.peer_drains; }

void cuv_resume_end_with_own(cuv_stream *stream) {
    resumable_of(stream)->ends_with_own = true;
    finish_if_done(resumable_of(stream));
}

void cuv_resume_give_up(cuv_stream *stream, int error, int reason) { fail(resumable_of(stream), error, reason); }

void cuv_resume_watch(cuv_stream *stream, void (*on_stall)(void *ctx, bool is_stalled)) {
    resumable *r = resumable_of(stream);
    if (!r->watch) r->watch = path_monitor_new(stream->loop, on_stall, r->events_ctx);
    path_monitor_set_carrier(r->watch, stream->carrier);
}

void cuv_resume_omit_idle_pings(cuv_stream *stream) { path_monitor_omit_idle_pings(resumable_of(stream)->watch); }

void cuv_resume_suspect_path(cuv_stream *stream, uint64_t silent_ms) {
    path_monitor_probe_now(resumable_of(stream)->watch, silent_ms);
}

void cuv_resume_set_endpoint(cuv_stream *stream, uint64_t hash, uint64_t opening_ms) {
    // After a collision, two endpoints share their loans, which is harmless.
    static endpoint_history histories[251];
    endpoint_history *history = &histories[hash % (sizeof histories / sizeof *histories)];
    resumable *r = resumable_of(stream);
    CUV_ASSERT(r->growth.loans == NULL);
    r->growth.loans = &history->loans;
    if (!r->watch) return;

    uint64_t before = history->opening_us, sample = cuv_smaller(opening_ms, 200) * 1000;
    history->opening_us = (uint32_t)(sample < before ? sample : before + (sample - before) / 8);
    r->transfer.is_distant = history->opening_us >= CUV_PATH_FAR_NS / 1000;
}

void cuv_resume_watch_size(cuv_stream *stream, void (*on_large)(void *ctx)) {
    resumable_of(stream)->on_large = on_large;
}

bool cuv_resume_begin_move(cuv_stream *stream) {
    resumable *r = resumable_of(stream);
    r->moves = stream->carrier && !r->end.peer_leaves && !r->end.peer_has_ended;
    return r->moves;
}

void cuv_resume_cancel_move(cuv_stream *stream) {
    resumable *r = resumable_of(stream);
    r->moves = false;
    r->is_large = false;
    cuv_yamux_yield(cuv_stream_bottom(stream), false);
    release_hold(r);
    if (stream->carrier) send_pending(r, false);
}

uint64_t cuv_resume_silent_ms(const cuv_stream *stream) { return path_monitor_silent_ms(resumable_of(stream)->watch); }

void cuv_resume_preface(cuv_stream *stream, const uint8_t *bytes, size_t count) {
    if (cuv_stream_deliver(stream, bytes, count)) fail(resumable_of(stream), CUV_E_NO_MEMORY, CW_RESUME_ABORTED);
}

void cuv_resume_greet(cuv_stream *stream) {
    resumable *r = resumable_of(stream);
    r->end.decompresses = resume_has_codec();
    r->is_codec_due = r->end.decompresses;
    send_ack(r);
}

bool cuv_resume_was_accepted(const cuv_stream *stream) {
    return stream->carrier ? !cuv_yamux_holds_ack(stream->carrier) : !resumable_of(stream)->was_refused;
}

bool cuv_resume_was_heard(const cuv_stream *stream) { return resumable_of(stream)->was_heard; }
bool cuv_resume_has_unconfirmed_early(const cuv_stream *stream) { return has_unconfirmed_early(resumable_of(stream)); }

void cuv_resume_refuse(cuv_stream *carrier, int reason) {
    resume_send_control_frame(carrier, CW_RESUME_RESET, (uint64_t)reason);
    resume_end_carrier(carrier, false);
}

// The operations of the stream.

static int write_spans(cuv_stream *stream, const cuv_span *spans, int count, bool more) {
    resumable *r = resumable_of(stream);
    if (r->is_over) return CUV_E_CLOSED;
    if (cuv_queue_share_spans(r->base.loop, &r->kept, spans, count, 0, CUV_BUF_MAX)) {
        fail(r, CUV_E_NO_MEMORY, CW_RESUME_ABORTED);
        return CUV_E_NO_MEMORY;
    }
    size_t total = cuv_spans_total(spans, count);
    r->end.written += total;
    detect_large_transfer(r, total);
    send_pending(r, more);
    stream->queued = unsent_bytes(r);
    return 0;
}

static int half_close(cuv_stream *stream) {
    resumable *r = resumable_of(stream);
    if (r->end.has_ended) return 0;
    r->end.has_ended = true;
    r->end.written += 1;
    cuv_yamux_record_use(cuv_stream_bottom(stream), 0);
    send_pending(r, false);
    return 0;
}

static void close_gracefully(cuv_stream *stream) {
    resumable *r = resumable_of(stream);
    r->is_closed = true;
    bool is_incomplete = stream->flags & CUV_S_INCOMPLETE;
    if (!r->is_over && !is_incomplete) half_close(stream);
    // The reset follows the peer's ACK of the last bytes, which a ping gets without delay.
    if (is_incomplete && r->kept.count > 0) resume_send_control_frame(stream->carrier, CW_RESUME_PING, cuv_now_ns());
    finish_if_done(r);
    if (!r->is_over && r->base.carrier) arm_close_timeout(r);
}

static void abort_now(cuv_stream *stream, int error) {
    (void)error;
    resumable *r = resumable_of(stream);
    end_exchange(r, CW_RESUME_ABORTED);
    cuv_stream_finish_soon(stream, 0);
}

// All connections of a large database pool may begin a transfer at once. So if the budget cannot cover a full window
// for each stream, a window grows only by the bytes that its stream has read.
static uint32_t max_window(const cuv_stream *stream) {
    uint32_t size = cuv_memory_max_window(stream);
    if (!stream->manual_grant || cuv_memory_has_budget_for(stream, open_count, CW_RESUME_WINDOW)) return size;
    return (uint32_t)cuv_smaller(size, CUV_SMALL_BUFFER + stream->bytes_read);
}

static void grant_window(cuv_stream *stream, size_t bytes) {
    resumable *r = resumable_of(stream);
    if (r->is_over) return;
    if (!cuv_window_grant(&r->window, &r->growth, stream, bytes, 1)) return;
    uint64_t now = cuv_now_ns();
    if (now - r->measured_ns >= MEASURE_NS) {
        r->measured_ns = now;
        resume_send_control_frame(r->base.carrier, CW_RESUME_PING, now);
    }
    cuv_window_allowance allowance = {.max_size = max_window(stream), .may_be_fast = cuv_memory_is_relaxed()};
    r->end.allowed += cuv_window_announce(&r->window, &r->growth, allowance, now);
    cuv_memory_record_window_credit(stream, r->window.open);
    send_ack(r);
}

static size_t undelivered_bytes(const cuv_stream *stream) { return resumable_of(stream)->kept.count; }
static uint64_t progress(const cuv_stream *stream) { return resumable_of(stream)->acks; }

static void report_progress(cuv_stream *stream) {
    if (!resumable_of(stream)->is_over) send_ack(resumable_of(stream));
}

static void free_stream(cuv_stream *stream) {
    resumable *r = resumable_of(stream);
    const cuv_resume_events *events = r->events;
    void *ctx = r->events_ctx;
    if (has_unconfirmed_early(r) && events->on_early_unconfirmed) events->on_early_unconfirmed(ctx);
    if (r->is_completed && events->on_completed) events->on_completed(ctx);
    bool has_carried = r->end.sent > 0 || r->was_heard;
    if (!r->is_completed && has_carried && events->on_cut_short) events->on_cut_short(ctx);
    cuv_timer_free(&r->timer);
    path_monitor_free(r->watch);
    cuv_window_end(&r->window, &r->growth, cuv_loop_now_ms(stream->loop));
    cuv_growth_give(&r->growth, r->room - CW_RESUME_WINDOW);
    cuv_loop_tally(stream->loop)->resumables -= 1;
    open_count -= 1;
    cuv_object_give(stream->loop, r, sizeof *r);
    events->on_released(ctx);
}

static const cuv_stream_ops resume_ops = {
    .name = "resumable",
    .write = write_spans,
    .shut = half_close,
    .close = close_gracefully,
    .abort = abort_now,
    .grant = grant_window,
    .release = free_stream,
    .undelivered = undelivered_bytes,
    .progress = progress,
    .report_progress = report_progress,
};

int64_t cuv_resume_unacknowledged(const cuv_stream *stream) {
    if (stream->ops != &resume_ops) return -1;
    const cw_resume *end = &resumable_of(stream)->end;
    uint64_t data = end->written - end->has_ended;   // END counts as a byte
    return data > end->acked ? (int64_t)(data - end->acked) : 0;
}

bool cuv_resume_compress(cuv_stream *stream, cuv_compressed_sizes *sizes) {
    if (stream->ops != &resume_ops || !resume_has_codec()) return false;
    resumable *r = resumable_of(stream);
    r->sizes = sizes;
    sizes->received = r->end.received > r->end.early ? r->end.received : r->end.early;
    cuv_resume_greet(stream);
    return true;
}

void cuv_resume_hold_last_ack(cuv_stream *stream) {
    if (stream->ops != &resume_ops) return;
    resumable *r = resumable_of(stream);
    r->holds_last_ack = !r->watch && !r->is_over && !r->end.peer_has_ended;
}

void cuv_resume_release_last_ack(cuv_stream *stream, bool is_refused) {
    if (stream->ops != &resume_ops || !is_last_ack_held(resumable_of(stream))) return;
    resumable *r = resumable_of(stream);
    r->end.has_refused = is_refused;
    // Data that is not sent yet will bring the ACK anyway.
    if (!is_refused || r->end.sent < r->end.written) return release_last_ack(r);

    stream->flags |= CUV_S_INCOMPLETE;
    if (r->kept.count > 0) resume_send_control_frame(stream->carrier, CW_RESUME_PING, cuv_now_ns());
    finish_if_done(r);
}

void cuv_resume_report_refusal(cuv_stream *stream) {
    if (stream->ops == &resume_ops) resumable_of(stream)->end.has_refused = true;
}

void cuv_resume_accepted(cuv_stream *stream) {
    if (stream->ops != &resume_ops) return;
    resumable *r = resumable_of(stream);
    if (cuv_window_is_small(&r->window)) send_ack(r);
    if (r->leaves && !r->has_told && !r->is_over) send_leave_frame(r);
}

cuv_stream *cuv_resume_new(
    cuv_stream *carrier, const cuv_resume_events *events, void *events_ctx, const cuv_owner *owner, void *ctx) {
    cuv_loop *loop = cuv_stream_loop(carrier);
    resumable *r = cuv_object_take(loop, sizeof *r);
    if (!r) return NULL;
    cuv_stream_init(&r->base, loop, &resume_ops, owner, ctx);
    r->base.flags |= CUV_S_ACCOUNTED;
    r->events = events;
    r->events_ctx = events_ctx;
    cw_resume_init(&r->end);
    r->room = CW_RESUME_WINDOW;
    cuv_window_init(&r->window, cuv_now_ns());
    r->path = CUV_NEW_PATH;
    r->growth = cuv_growth_new(&r->path, NULL, LARGEST_WINDOW, 4ULL * LARGEST_WINDOW);
    cuv_loop_tally(loop)->resumables += 1;
    open_count += 1;
    if (!cuv_memory_has_budget_for(&r->base, open_count, CW_RESUME_WINDOW)) {
        r->window.size = CUV_SMALL_BUFFER;
        r->window.open = CUV_SMALL_BUFFER;
        r->end.allowed = CUV_SMALL_BUFFER;
    }
    attach_carrier(r, carrier);
    return &r->base;
}
