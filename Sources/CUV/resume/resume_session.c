// SPDX-License-Identifier: MIT
// Tunnel resumption: the stream that keeps a yamux session's bytes while its connection is replaced. Loop thread only.
#include "resume_session.h"

#include <string.h>

#include "core/rate.h"
#include "cuv_timer.h"
#include "resume_frames.h"

enum {
    ACK_MS = 100,                     // delay of an ACK that cannot be piggybacked on data
    ACK_WITH_DATA = 24,               // data carries an ACK if more bytes than this are unacknowledged
    ACK_AT_ONCE = 1 << 20,            // an ACK is sent without delay after this many bytes
    MAX_ROOM = 32 << 20,              // unacknowledged bytes at which data waits, if memory is plentiful
    MAX_KEPT = MAX_ROOM + (2 << 20),  // the stream fails above this: the peer does not acknowledge
};

// A proxy or a NAT can cut a tunnel's connection, which would reset all streams of its yamux session. So this stream
// sits between the session and the connection (the carrier), and keeps each written byte until the peer acknowledges
// it. On a new carrier, both ends first send an ACK, and then resend from the position that the peer has acknowledged.
// The session sees every byte once and in order.
//
// The frames are those of resumable connections (cw_resume.h), but there is no window: the session's streams have their
// own, and a ping must never wait behind data. Instead, this stream reports a full queue while it keeps too much, which
// makes the session hold back only its data frames. The unacknowledged bytes are either in `kept` or in `inline_bytes`,
// never in both. Closing is final: nothing is resent after it.
typedef struct resume_session {
    cuv_stream base;              // `carrier` is NULL while the session is disconnected
    cw_resume end;
    cuv_queue kept;               // the bytes from end.acked on, unless they are in `inline_bytes`
    cuv_timer *timer;             // exists only while an ACK is due
    uint32_t other_bytes;         // see resume_session_set_extra_bytes
    cuv_rate rate;                // of long writes
    bool awaits_ack;              // a ping has asked the peer for an ACK
    bool is_over;
    uint8_t inline_count;
    uint8_t inline_bytes[RESUME_QUIET];  // holds a few unacknowledged bytes, so that an idle session needs no buffer
} resume_session;

static resume_session *session_of(const cuv_stream *stream) { return (resume_session *)(uintptr_t)stream; }
static const resume_session_callbacks *callbacks_of(const resume_session *s) { return (const void *)s->base.owner; }

// The unacknowledged bytes.

static int move_inline_bytes_to_queue(resume_session *s) {
    int error = cuv_queue_append(s->base.loop, &s->kept, s->inline_bytes, s->inline_count);
    s->inline_count = 0;
    return error;
}

// A fast tunnel gets its ACKs within milliseconds, so it keeps views instead of copies.
static int append_to_kept(resume_session *s, const cuv_span *spans, int count, size_t total) {
    cuv_loop *loop = s->base.loop;
    if (total >= CUV_SMALL_BUFFER) {
        cuv_rate_add(&s->rate, total, cuv_loop_now_ms(loop));
        if (cuv_rate_reaches(&s->rate, CUV_RATE_FAST, cuv_loop_now_ms(loop)) && cuv_memory_is_relaxed())
            return cuv_queue_share_spans(loop, &s->kept, spans, count, 0, CUV_LARGE_BUFFER);
    }
    return cuv_queue_append_spans(loop, &s->kept, spans, count, 0);
}

static void charge_budget(resume_session *s) {
    cuv_memory_set_extra_bytes(&s->base, s->kept.count + cuv_queue_pinned(&s->kept) + s->other_bytes);
}

static int buffer_for_resend(resume_session *s, const cuv_span *spans, int count, size_t total) {
    CUV_ASSERT(s->kept.count == 0 || s->inline_count == 0);
    if (s->kept.count + total > MAX_KEPT) return CUV_E_LIMIT;
    if (s->kept.count > 0 || s->inline_count + total > RESUME_QUIET) {
        int error = move_inline_bytes_to_queue(s);
        return error ? error : append_to_kept(s, spans, count, total);
    }

    for (int i = 0; i < count; i++) {
        if (spans[i].count > 0) memcpy(s->inline_bytes + s->inline_count, spans[i].bytes, spans[i].count);
        s->inline_count += (uint8_t)spans[i].count;
    }
    return 0;
}

static void drop_acknowledged(resume_session *s, size_t count) {
    CUV_ASSERT(s->kept.count == 0 || s->inline_count == 0);
    if (s->inline_count > 0) {
        s->inline_count -= (uint8_t)count;
        memmove(s->inline_bytes, s->inline_bytes + count, s->inline_count);
        return;
    }

    cuv_queue_drop(s->base.loop, &s->kept, count);
    if (s->kept.count > RESUME_QUIET) return;
    s->inline_count = (uint8_t)cuv_queue_read(s->base.loop, &s->kept, s->inline_bytes, RESUME_QUIET);
}

// Closing.

static void stop_resending(resume_session *s) {
    s->is_over = true;
    cuv_timer_free(&s->timer);
    cuv_queue_clear(s->base.loop, &s->kept);
}

static void drop_carrier(resume_session *s) {
    if (s->base.carrier) resume_abort_carrier(s->base.carrier);
    s->base.carrier = NULL;
    s->awaits_ack = false;
    cuv_timer_free(&s->timer);
    cw_resume_restart(&s->end);
}

// Sends a RESET frame. If that is lost, the peer waits for a new carrier, as after any broken connection.
static void abort_now(cuv_stream *stream, int error) {
    resume_session *s = session_of(stream);
    if (!s->is_over) resume_send_control_frame(stream->carrier, CW_RESUME_RESET, CW_RESUME_ABORTED);
    stop_resending(s);
    drop_carrier(s);
    cuv_stream_finish_soon(stream, error);
}

// Sending.

static bool can_send(const resume_session *s) { return s->base.carrier && s->end.is_ready; }

// Sends the bytes that were written but not sent yet, until the carrier has queued `limit` bytes.
static void send_unsent(resume_session *s, size_t limit) {
    while (can_send(s) && s->end.sent < s->end.written && cuv_stream_queued(s->base.carrier) < limit) {
        if (move_inline_bytes_to_queue(s)) return cuv_stream_fail(&s->base, CUV_E_NO_MEMORY);
        size_t count = cuv_smaller(cw_resume_sendable(&s->end), CUV_QUEUE_HIGH);
        resume_send_buffered_data(s->base.carrier, &s->end, &s->kept, count, false);
    }
}

// Sends new bytes from the caller's spans, so that a write need not walk through the queue of kept bytes.
static void send_directly(resume_session *s, const cuv_span *spans, int count, size_t total) {
    CUV_ASSERT(can_send(s) && count <= RESUME_SPANS);
    uint8_t head[CW_RESUME_ACK_SIZE + CW_RESUME_HEAD];
    size_t length = s->end.received - s->end.told > ACK_WITH_DATA ? cw_resume_put_ack(&s->end, head) : 0;
    length += cw_resume_put_data(&s->end, head + length, (uint32_t)total);

    cuv_span parts[RESUME_SPANS + 1];
    parts[0] = (cuv_span){head, length};
    memcpy(parts + 1, spans, (size_t)count * sizeof *spans);
    cuv_stream_write_spans(s->base.carrier, parts, count + 1, false);
}

static bool is_resend_buffer_full(const resume_session *s) {
    return s->kept.count >= CUV_SMALL_BUFFER && s->kept.count >= cuv_smaller(cuv_memory_fair_share(&s->base), MAX_ROOM);
}

// Charges the unacknowledged bytes to the buffer budget, and requests an ACK if there are too many. Returns the queue
// length to report to the session, which stops sending data frames at CUV_QUEUE_LOW or more.
static size_t update_backpressure(resume_session *s) {
    charge_budget(s);
    if (!can_send(s)) return CUV_QUEUE_LOW;

    bool must_wait = is_resend_buffer_full(s);
    if (must_wait && !s->awaits_ack) {
        s->awaits_ack = true;
        resume_send_control_frame(s->base.carrier, CW_RESUME_PING, 0);
    }
    size_t unsent = cuv_smaller(s->end.written - s->end.sent, CUV_QUEUE_HIGH);
    return cuv_stream_queued(s->base.carrier) + unsent + (must_wait ? CUV_QUEUE_LOW : 0);
}

static int write_spans(cuv_stream *stream, const cuv_span *spans, int count, bool more) {
    (void)more;
    resume_session *s = session_of(stream);
    size_t total = cuv_spans_total(spans, count);
    int error = buffer_for_resend(s, spans, count, total);
    if (error) {
        cuv_stream_fail(&s->base, error);
        return error;
    }

    bool is_next = can_send(s) && s->end.sent == s->end.written && cuv_stream_queued(stream->carrier) < CUV_QUEUE_LOW;
    s->end.written += total;
    if (is_next && count <= RESUME_SPANS && total <= CW_RESUME_LONGEST) send_directly(s, spans, count, total);
    else send_unsent(s, CUV_QUEUE_LOW);
    stream->queued = update_backpressure(s);
    return 0;
}

static void close_gracefully(cuv_stream *stream) {
    resume_session *s = session_of(stream);
    if (!can_send(s)) return abort_now(stream, 0);

    s->end.has_ended = true;
    s->end.written += 1;
    send_unsent(s, SIZE_MAX);
    if (s->is_over) return;
    stop_resending(s);
    cuv_stream_close(stream->carrier);
}

// Receiving.

// Skips the ACK if the carrier's queue is full, which means that the peer does not read: our own data frames never fill
// the queue this far.
static void send_ack(resume_session *s) {
    if (cuv_stream_queued(s->base.carrier) < 4 * CUV_QUEUE_HIGH) resume_send_ack(s->base.carrier, &s->end);
}

static void on_ack_timer(void *ctx) {
    resume_session *s = ctx;
    cuv_timer_free(&s->timer);
    if (s->end.received - s->end.told > RESUME_QUIET) send_ack(s);
}

static void schedule_ack(resume_session *s) {
    uint64_t pending = s->end.received - s->end.told;
    if (pending >= ACK_AT_ONCE) return send_ack(s);
    if (pending <= RESUME_QUIET || s->timer) return;

    s->timer = cuv_timer_new(s->base.loop, on_ack_timer, s);
    if (s->timer) cuv_timer_arm(s->timer, ACK_MS);
    else send_ack(s);
}

static void on_carrier_drained(void *ctx, cuv_stream *carrier) {
    (void)carrier;
    resume_session *s = ctx;
    send_unsent(s, CUV_QUEUE_LOW);
    if (!s->is_over) cuv_stream_set_queued(&s->base, update_backpressure(s));
}

static void handle_frame(resume_session *s, const cw_resume_event *event) {
    switch (event->kind) {
    case CW_RESUME_DATA:
        if (cuv_stream_deliver(&s->base, event->bytes, event->count)) cuv_stream_fail(&s->base, CUV_E_NO_MEMORY);
        break;
    case CW_RESUME_ACK:
        drop_acknowledged(s, event->count);
        s->awaits_ack = false;
        on_carrier_drained(s, s->base.carrier);
        break;
    case CW_RESUME_END: cuv_stream_deliver_end(&s->base); break;
    case CW_RESUME_RESET: cuv_stream_fail(&s->base, CUV_E_RESET); break;
    case CW_RESUME_PING: send_ack(s); break;
    case CW_RESUME_DISCARD: callbacks_of(s)->on_discard(s->base.owner_ctx, (uint32_t)event->number); break;
    default: break;
    }
}

// A callback can end the stream or replace its carrier. The rest of the bytes is then discarded.
static size_t on_carrier_read(void *ctx, cuv_stream *carrier, const uint8_t *bytes, size_t count) {
    resume_session *s = ctx;
    for (size_t used = 0; used < count;) {
        cw_resume_event event;
        int part = cw_resume_read(&s->end, bytes + used, count - used, &event);
        if (part < 0) cuv_stream_fail(&s->base, CUV_E_PROTOCOL);
        else handle_frame(s, &event);
        if (s->is_over || s->base.carrier != carrier) return count;
        used += (size_t)part;
    }

    schedule_ack(s);
    return count;
}

// Carriers.

static void on_carrier_error(void *ctx, cuv_stream *carrier, int error) {
    (void)carrier;
    resume_session *s = ctx;
    if (s->is_over) return;   // the carrier failed just before we closed it; on_carrier_closed follows
    if (error == CUV_E_PROTOCOL) return cuv_stream_fail(&s->base, error);

    drop_carrier(s);
    s->base.queued = update_backpressure(s);
    callbacks_of(s)->on_cut(s->base.owner_ctx, error);
}

static void on_carrier_eof(void *ctx, cuv_stream *carrier) { on_carrier_error(ctx, carrier, 0); }

static void on_carrier_closed(void *ctx, cuv_stream *carrier, int status) {
    resume_session *s = ctx;
    s->base.carrier = NULL;
    if (s->is_over) cuv_stream_finish_soon(&s->base, status);
    else on_carrier_error(s, carrier, status);
}

static const cuv_reader carrier_reader = {
    .on_read = on_carrier_read, .on_end = on_carrier_eof, .on_broken = on_carrier_error};
static const cuv_writer carrier_writer = {.on_drain = on_carrier_drained, .on_broken = on_carrier_error};
static const cuv_owner carrier_owner = {.on_closed = on_carrier_closed};

static void attach_carrier(resume_session *s, cuv_stream *carrier) {
    s->base.carrier = carrier;
    cuv_stream_take_over(carrier, &carrier_owner, &carrier_writer, &carrier_reader, s);
    cuv_stream_read_start(carrier);
}

void resume_session_replace_carrier(cuv_stream *stream, cuv_stream *carrier) {
    CUV_ASSERT(!cuv_stream_is_closing(stream));
    resume_session *s = session_of(stream);
    drop_carrier(s);
    attach_carrier(s, carrier);
    cuv_memory_mark_shared_carrier(stream);
    cuv_stream_set_account(stream, stream->account);
    stream->queued = update_backpressure(s);
    resume_send_ack(carrier, &s->end);
}

// The stream.

static void free_stream(cuv_stream *stream) { cuv_object_give(stream->loop, stream, sizeof(resume_session)); }

// A session never half-closes its carrier.
static const cuv_stream_ops session_ops = {
    .name = "resumable session",
    .write = write_spans,
    .close = close_gracefully,
    .abort = abort_now,
    .release = free_stream,
};

cuv_stream *resume_session_new(cuv_stream *carrier) {
    resume_session *s = cuv_object_take(carrier->loop, sizeof *s);
    if (!s) return NULL;
    cuv_stream_init(&s->base, carrier->loop, &session_ops, NULL, NULL);
    s->base.account = cuv_stream_account(carrier);

    cw_resume_init(&s->end);
    s->end.limit = INT64_MAX;
    s->end.allowed = INT64_MAX;
    attach_carrier(s, carrier);
    return &s->base;
}

void resume_session_send_discard(cuv_stream *stream, uint32_t id) {
    resume_send_control_frame(stream->carrier, CW_RESUME_DISCARD, id);
}

void resume_session_set_extra_bytes(cuv_stream *stream, uint32_t bytes) {
    session_of(stream)->other_bytes = bytes;
    charge_budget(session_of(stream));
}

uint32_t resume_session_written(const cuv_stream *stream) { return (uint32_t)session_of(stream)->end.written; }
uint32_t resume_session_acked(const cuv_stream *stream) { return (uint32_t)session_of(stream)->end.acked; }
