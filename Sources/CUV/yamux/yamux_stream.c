// SPDX-License-Identifier: MIT
// The life cycle of a yamux stream: its operations, its queue and its end. Loop thread only.
// A stream ends in two steps. When no frame can arrive for it any more, it leaves the session's table (YAMUX_GONE).
// After its owner got on_closed, it is freed (CUV_S_FINISH_DUE). In between, the reader can still consume bytes that
// arrived before the end.
#include "yamux_lanes.h"

static yamux_stream *of(cuv_stream *stream) { return (yamux_stream *)stream; }

// Removes the stream from the table. The peer may not know that yet: adds what it may still send to session->late, so
// that these bytes do not count as a violation of the protocol.
static void detach(yamux_stream *stream) {
    cuv_yamux *session = stream->session;
    if (stream->state & YAMUX_GONE) return;
    stream->state |= YAMUX_GONE;
    yamux_acknowledged(stream);
    yamux_table_remove(&session->table, stream);
    if (!(stream->state & (YAMUX_PEER_FIN | YAMUX_WAITING | YAMUX_SYN_DUE))) session->late += stream->window.open;
    if (stream->route) stream_clear_lane_state(stream->route);
    cuv_link_remove(&stream->due);
    cuv_link_remove(&stream->turn);
    cuv_link_remove(&stream->deadline);
    cuv_queue_clear(session->loop, &stream->queue);
    if (session->parser.sink == stream) session->parser.sink = NULL;
}

static void finish(yamux_stream *stream, int status) {
    if (!(stream->base.flags & CUV_S_FINISH_DUE)) cuv_stream_finish_soon(&stream->base, status);
}

void yamux_settle(yamux_stream *stream) {
    uint32_t both = YAMUX_FIN_SENT | YAMUX_PEER_FIN;
    if ((stream->state & both) == both && !(stream->route && stream->route->unacked)) {
        detach(stream);
        yamux_record_complete(stream->session);
    }
    if ((stream->state & YAMUX_GONE) && (stream->state & YAMUX_CLOSED)) finish(stream, 0);
}

// Sends a SYN that is due in a frame of its own: some peers treat a frame with SYN and FIN as one for a stream that
// never existed.
void yamux_put_due_syn(yamux_stream *stream) {
    yamux_ask_small_window(stream);
    if (stream->state & YAMUX_SYN_DUE) yamux_put(stream->session, CW_YAMUX_WINDOW, CW_YAMUX_SYN, stream->id, 0);
    stream->state &= ~(uint32_t)YAMUX_SYN_DUE;
}

// In a burst, all streams open before the first response fills a buffer. So their number counts, too.
void yamux_ask_small_window(yamux_stream *stream) {
    cuv_yamux *session = stream->session;
    if (!(stream->state & YAMUX_SYN_DUE) || !session->config.peer_serves_late) return;
    if (cuv_memory_has_budget_for(&stream->base, session->alive, CW_YAMUX_INITIAL_WINDOW)) return;

    stream->state = (stream->state | YAMUX_SMALL_ASKED) & ~(uint32_t)YAMUX_SYN_DUE;
    stream->window.size += YAMUX_SMALL_MARK;
    stream->window.open += YAMUX_SMALL_MARK;
    yamux_put(session, CW_YAMUX_WINDOW, CW_YAMUX_SYN, stream->id, YAMUX_SMALL_MARK);
}

static void put_last(yamux_stream *stream, uint16_t flag, bool lazily) {
    cuv_yamux *session = stream->session;
    yamux_put_due_syn(stream);
    if (stream->route) lane_announce_offset(stream->route);
    (lazily ? yamux_put_lazily : yamux_put)(session, CW_YAMUX_WINDOW, flag, stream->id, 0);
}

void yamux_try_fin(yamux_stream *stream) {
    uint32_t blocking = YAMUX_FIN_SENT | YAMUX_WAITING | YAMUX_GONE;
    if (!(stream->state & YAMUX_FIN_WANTED) || (stream->state & blocking) || stream->queue.count > 0) return;
    if (stream->base.flags & CUV_S_INCOMPLETE) {
        yamux_reset(stream, 0);
        return;
    }
    // After a close, the user has usually received the complete message, and the peer's FIN arrives in the same loop
    // iteration. So our FIN waits until the end of the iteration.
    if ((stream->state & (YAMUX_CLOSED | YAMUX_PEER_FIN | YAMUX_FIN_DUE)) == YAMUX_CLOSED) {
        yamux_due(stream, YAMUX_FIN_DUE);
        return;
    }
    // If the peer has already sent FIN, it does not wait for ours, so the frame can be deferred.
    put_last(stream, CW_YAMUX_FIN, stream->state & YAMUX_PEER_FIN);
    stream->state |= YAMUX_FIN_SENT;
    // After a half-close, the peer's user reads until the FIN.
    if ((stream->base.flags & CUV_S_SHUT) && (stream->state & YAMUX_PEER_FIN)) yamux_confirm_fin(stream->session);
    if ((stream->state & (YAMUX_CLOSED | YAMUX_PEER_FIN)) == YAMUX_CLOSED) yamux_watch_lingering(stream);
    yamux_settle(stream);
}

void yamux_take_fin(yamux_stream *stream) {
    if (stream->state & YAMUX_PEER_FIN) {
        yamux_oddity(stream->session);
        return;
    }
    stream->state |= YAMUX_PEER_FIN;
    if (!(stream->state & YAMUX_FIN_SENT)) yamux_watch_half(stream);
    cuv_stream_deliver_end(&stream->base);
    yamux_settle(stream);
}

void yamux_take_reset(yamux_stream *stream) {
    bool refused = stream->state & YAMUX_UNACKED;
    detach(stream);
    // If the peer sent FIN before the reset, all its bytes have arrived, and the reader can still consume them.
    bool unread = (stream->state & YAMUX_PEER_FIN) && !(stream->base.flags & (CUV_S_END_TOLD | CUV_S_CLOSING));
    if (unread) {
        cuv_stream_break_writing(&stream->base, CUV_E_RESET);
        return;
    }
    bool had_closed = (stream->state & YAMUX_CLOSED) && (stream->state & YAMUX_FIN_SENT);
    if (!had_closed) cuv_stream_deliver_break(&stream->base, refused ? CUV_E_REFUSED : CUV_E_RESET);
    finish(stream, 0);
}

void yamux_reset(yamux_stream *stream, int error) {
    if (!(stream->state & (YAMUX_GONE | YAMUX_WAITING | YAMUX_SYN_DUE))) put_last(stream, CW_YAMUX_RST, false);
    detach(stream);
    if (error) cuv_stream_break(&stream->base, error);
    finish(stream, error);
}

// Returns whether the peer has certainly not accepted the stream: its SYN was not sent, or the peer has sent GO_AWAY
// but no ACK. After a GO_AWAY, the original Piko only answers streams that it accepted before.
static bool is_untaken(const yamux_stream *stream) {
    const cuv_yamux *session = stream->session;
    if (stream->state & (YAMUX_WAITING | YAMUX_SYN_DUE)) return true;
    return session->no_more_opens && !session->config.peer_serves_late && (stream->state & YAMUX_UNACKED);
}

void yamux_refuse_unsent(cuv_yamux *session) {
    for (cuv_link *at = session->streams.next; at != &session->streams; at = at->next) {
        yamux_stream *stream = CUV_CONTAINER(at, yamux_stream, all);
        if (stream->state & (YAMUX_WAITING | YAMUX_SYN_DUE)) yamux_reset(stream, CUV_E_GOING_AWAY);
    }
}

void yamux_stream_lose(yamux_stream *stream) {
    bool had_closed = (stream->state & YAMUX_CLOSED) && (stream->state & YAMUX_FIN_SENT);
    int error = is_untaken(stream) ? CUV_E_GOING_AWAY : CUV_E_SESSION_LOST;
    detach(stream);
    if (!had_closed) cuv_stream_deliver_break(&stream->base, error);
    finish(stream, 0);
}

void yamux_charge_extra_bytes(yamux_stream *stream) {
    size_t early = stream->route ? stream->route->early_bytes : 0;
    cuv_memory_set_extra_bytes(&stream->base, early + cuv_queue_pinned(&stream->queue));
}

void yamux_drop_sent(yamux_stream *stream, size_t count) {
    bool had_views = stream->queue.views > 0;
    cuv_queue_drop(stream->session->loop, &stream->queue, count);
    if (had_views) yamux_charge_extra_bytes(stream);
}

// The peer's reader may have stalled, so only a read that the queue needs almost entirely is kept as a view. Copies
// would leave the first buffer partly empty, too.
static size_t max_waste(const yamux_stream *stream) {
    if (!cuv_buf_is_plentiful()) return 0;
    return stream->queue.first ? CUV_LARGE_BUFFER - CUV_LARGE_READ + CUV_SMALL_BUFFER / 4 : CUV_BUF_MAX;
}

static int enqueue(yamux_stream *stream, const cuv_span *spans, int count, size_t skip) {
    size_t before = stream->queue.count;
    int error = cuv_queue_share_spans(stream->session->loop, &stream->queue, spans, count, skip, max_waste(stream));
    cuv_stream_queue(&stream->base, stream->queue.count - before);
    if (stream->queue.views > 0) yamux_charge_extra_bytes(stream);
    if (error == 0) yamux_enlist(stream);
    return error;
}

static size_t sendable(const yamux_stream *stream, size_t total) {
    if (stream->session->congested || stream->queue.count > 0 || (stream->state & YAMUX_WAITING)) return 0;
    return total < stream->send_window ? total : stream->send_window;
}

static int write_spans(cuv_stream *base, const cuv_span *spans, int count, bool more) {
    (void)more;   // the batch is sent at the end of the iteration anyway
    yamux_stream *stream = of(base);
    if (stream->state & YAMUX_GONE) return CUV_E_CLOSED;
    if (stream->burst && stream->queue.count == 0 && cuv_loop_now_ms(base->loop) - stream->sent_ms >= YAMUX_PAUSE_MS)
        stream->burst = 0;
    size_t total = cuv_spans_total(spans, count), now = sendable(stream, total);
    if (stream->session->config.max_lanes && lane_must_queue_write(stream, total)) now = 0;
    size_t sent = now ? yamux_send(stream, spans, count, now) : 0;
    if (sent == total || (stream->state & YAMUX_GONE)) return 0;
    int error = enqueue(stream, spans, count, sent);
    if (error) yamux_reset(stream, error);
    return error;
}

static int shut(cuv_stream *base) {
    yamux_stream *stream = of(base);
    stream->state |= YAMUX_FIN_WANTED;
    if (!(stream->state & (YAMUX_PEER_FIN | YAMUX_GONE))) yamux_watch_half(stream);
    yamux_try_fin(stream);
    return 0;
}

static bool never_opened(const yamux_stream *stream) {
    return (stream->state & YAMUX_WAITING) && stream->queue.count == 0;
}

static void close_politely(cuv_stream *base) {
    yamux_stream *stream = of(base);
    stream->state |= YAMUX_CLOSED | YAMUX_FIN_WANTED;
    if (never_opened(stream)) detach(stream);
    if ((base->flags & CUV_S_INCOMPLETE) && (stream->state & YAMUX_FIN_SENT)) {
        yamux_reset(stream, 0);
        return;
    }
    if (!(stream->state & YAMUX_GONE))
        (stream->state & YAMUX_FIN_SENT ? yamux_watch_lingering : yamux_watch_half)(stream);
    yamux_try_fin(stream);
    yamux_settle(stream);
}

static void abort_now(cuv_stream *base, int error) {
    (void)error;
    yamux_reset(of(base), 0);
}

static void grant(cuv_stream *base, size_t bytes) {
    yamux_stream *stream = of(base);
    if (stream->state & (YAMUX_GONE | YAMUX_PEER_FIN)) return;
    cuv_yamux *session = stream->session;
    if (!cuv_window_grant(&stream->window, &session->growth, base, bytes, session->alive)) return;
    yamux_measure(session);
    yamux_due(stream, YAMUX_GRANT_DUE);
}

static uint64_t progress(const cuv_stream *base) {
    const yamux_stream *stream = (const yamux_stream *)base;
    return base->bytes_written - stream->queue.count + stream->updates;
}

// The report also keeps this end of a half-closed stream from timing out.
static void report_progress(cuv_stream *base) {
    yamux_stream *stream = of(base);
    if (stream->state & (YAMUX_GONE | YAMUX_WAITING | YAMUX_SYN_DUE | YAMUX_ACK_HELD)) return;
    if (stream->deadline.next && !(stream->state & YAMUX_CLOSED)) yamux_watch_half(stream);
    yamux_put(stream->session, CW_YAMUX_WINDOW, 0, stream->id, 0);
}

static void release(cuv_stream *base) {
    yamux_stream *stream = of(base);
    cuv_yamux *session = stream->session;
    cuv_link_remove(&stream->all);
    if (session->lanes && base->bytes_written <= CUV_LONG) lanes_record_small_stream(session->lanes, stream->id);
    session->expects_large = base->bytes_read > CUV_LARGE;
    // Not earlier: after a stream has left the table, its reader may still have a whole window of bytes to consume.
    cuv_window_end(&stream->window, &session->growth, cuv_loop_now_ms(base->loop));
    if (stream->state & YAMUX_YIELDS) session->loans.remembered = 0;
    session->alive -= 1;
    cuv_loop_tally(base->loop)->streams -= 1;
    if (stream->route) cuv_object_give(base->loop, stream->route, sizeof *stream->route);
    cuv_object_give(base->loop, stream, sizeof *stream);
    yamux_tell_served(session);
    yamux_record_release(session);
    yamux_finish_when_empty(session);
}

static cuv_stream *session_carrier(const cuv_stream *base) { return ((const yamux_stream *)base)->session->carrier; }

static const cuv_stream_ops yamux_ops = {
    .name = "yamux",
    .write = write_spans,
    .shut = shut,
    .close = close_politely,
    .abort = abort_now,
    .grant = grant,
    .release = release,
    .progress = progress,
    .report_progress = report_progress,
    .session_carrier = session_carrier,
};

yamux_stream *yamux_stream_new(cuv_yamux *session, uint32_t id, const cuv_owner *owner, void *ctx) {
    yamux_stream *stream = cuv_object_take(session->loop, sizeof *stream);
    if (!stream) return NULL;
    cuv_stream_init(&stream->base, session->loop, &yamux_ops, owner, ctx);
    stream->base.flags |= CUV_S_ACCOUNTED;
    stream->base.account = session->account;
    stream->session = session;
    stream->id = id;
    stream->used_ms = cuv_loop_now_ms(session->loop);
    stream->send_window = CW_YAMUX_INITIAL_WINDOW;
    cuv_window_init(&stream->window, cuv_loop_now_ms(session->loop) * 1000000);
    if (yamux_table_add(&session->table, stream)) {
        cuv_object_give(session->loop, stream, sizeof *stream);
        return NULL;
    }
    cuv_list_add(&session->streams, &stream->all);
    session->alive += 1;
    cuv_loop_tally(session->loop)->streams += 1;
    return stream;
}

size_t cuv_yamux_room(const cuv_stream *base) {
    if (base->ops != &yamux_ops) return SIZE_MAX;
    const yamux_stream *stream = (const yamux_stream *)base;
    // Lanes send from the queue, whether or not the tunnel is congested.
    bool is_routed = stream->route && stream->route->busy.next && stream->queue.count == 0;
    return is_routed ? cuv_smaller(stream->send_window, CW_LANE_PAYLOAD_MAX) : sendable(stream, SIZE_MAX);
}

cuv_yamux *cuv_yamux_session(const cuv_stream *stream) {
    return stream->ops == &yamux_ops ? ((const yamux_stream *)stream)->session : NULL;
}

const cuv_path *cuv_yamux_path(const cuv_stream *stream) {
    return stream->ops == &yamux_ops ? cuv_yamux_session(stream)->path : NULL;
}

void cuv_yamux_yield(cuv_stream *stream, bool yields) {
    if (stream->ops != &yamux_ops) return;
    of(stream)->state &= ~(uint32_t)YAMUX_YIELDS;
    if (yields && cuv_path_had_long_queue(cuv_yamux_path(stream), cuv_loop_now_ms(stream->loop)))
        of(stream)->state |= YAMUX_YIELDS;
}

void cuv_yamux_record_use(cuv_stream *stream, uint64_t at_ms) {
    if (stream->ops == &yamux_ops) of(stream)->used_ms = at_ms;
}

uint64_t cuv_yamux_last_neighbor_use(const cuv_stream *stream) {
    const cuv_link *all = &cuv_yamux_session(stream)->streams;
    uint64_t last_ms = 0;
    for (cuv_link *at = all->next; at != all; at = at->next) {
        const yamux_stream *other = CUV_CONTAINER(at, yamux_stream, all);
        bool is_neighbor = &other->base != stream && !(other->state & (YAMUX_FIN_WANTED | YAMUX_GONE));
        if (is_neighbor && other->used_ms > last_ms) last_ms = other->used_ms;
    }
    return last_ms;
}

uint32_t cuv_yamux_stream_id(const cuv_stream *stream) {
    return stream->ops == &yamux_ops ? ((const yamux_stream *)stream)->id : 0;
}
