// SPDX-License-Identifier: MIT
// One lane: sends and parses its frames, and ends it. Both ends count the payload. When a lane has closed, each reports
// in the tunnel how much has arrived, so exactly the streams that lost bytes are reset. Loop thread only.
#include <stdlib.h>
#include <string.h>

#include "cuv_tcp.h"
#include "yamux_lanes.h"

enum {
    SPANS = 20,
    SHARED_FRAME = 16 * 1024,   // payload of a frame while streams take turns
    USES_MAX = 4096,            // with more, the peer does not acknowledge
    HEARTBEAT_MS = 500,         // the next tick after this time repeats the last ACK, so at least one comes a second
    STALL_MS = 1500,            // without a byte from the peer, plus four round trips
    TIMEOUT_MS = 8000,          // the same, plus eight round trips
    TUNNEL_SILENT_MS = 3000,    // it has a ping each second while a lane is stalled
};

static bool is_waiting(const yamux_lane *lane) { return lane->sent != lane->acked || lane->fin_sent; }

bool lane_is_open(const yamux_lane *lane) { return lane->carrier && lane->id && !lane->fin_sent; }

bool lane_is_stalled(const yamux_lane *lane) {
    uint64_t limit = STALL_MS + 4 * lane->session->round_trip_ns / 1000000;
    return lane_now(lane->session) - lane->heard_ms > limit;
}

// Returns whether the end of the lane is no fault: it is unused, or the peer is closing the session.
static bool is_dispensable(const yamux_lane *lane) {
    if (lane->use_count > 0 || lane_is_stalled(lane)) return false;
    return lane->session->no_more_opens || lane_now(lane->session) - lane->used_ms > LANE_PAUSE_MS;
}

// The end.

// Its streams choose another connection at the next review.
static void evict(yamux_lane *lane) {
    yamux_lanes *lanes = lane->session->lanes;
    for (cuv_link *at = lanes->busy.next; at != &lanes->busy; at = at->next) {
        lane_route *route = CUV_CONTAINER(at, lane_route, busy);
        if (route->lane != lane) continue;
        bool can_send = route->stream->turn.next;
        lane_leave(route);
        if (can_send) cuv_list_add(&lanes->held, &route->stream->turn);
    }
    if (!lane->session->over) cuv_loop_soon(lane->session->loop, &lanes->review);
}

void lane_drop_carrier(yamux_lane *lane, int error) {
    cuv_yamux *session = lane->session;
    cuv_stream *carrier = lane->carrier;
    if (!carrier) return;
    lane->carrier = NULL;
    session->lanes->open_count -= 1;
    evict(lane);
    cuv_stream_take_over(carrier, NULL, NULL, NULL, NULL);
    (error || session->over ? cuv_stream_abort : cuv_stream_close)(carrier);
    if (session->events->on_lane_closed) session->events->on_lane_closed(session->ctx, session, error);
}

static void end(yamux_lane *lane, int error) {
    if (!lane->carrier) return;
    lane_drop_carrier(lane, lane->fin_received || is_dispensable(lane) ? 0 : error);
    if (lane->id) yamux_put(lane->session, CW_YAMUX_LANE_NOTE, CW_LANE_CLOSED, lane->id, lane->received);
    else lane->is_settled = true;
}

static void end_if_done(yamux_lane *lane) {
    if (lane->fin_received && lane->sent == lane->acked) end(lane, 0);
}

// Acknowledgements.

// Returns false at the limit, or when out of memory.
static bool record_use(yamux_lane *lane, lane_route *route, uint32_t end) {
    for (uint32_t i = lane->use_count; i-- > 0;) {
        if (lane->uses[i].stream != route->stream->id) continue;
        lane->uses[i].end = end;
        return true;
    }
    if (lane->use_count == lane->use_capacity) {
        uint32_t capacity = lane->use_capacity ? 2 * lane->use_capacity : 4;
        lane_use *uses = capacity <= USES_MAX ? realloc(lane->uses, capacity * sizeof *uses) : NULL;
        if (!uses) return false;
        lane->uses = uses;
        lane->use_capacity = capacity;
    }
    lane->uses[lane->use_count++] = (lane_use){route->stream->id, end};
    route->unacked += 1;
    return true;
}

static void use_has_arrived(cuv_yamux *session, uint32_t id) {
    yamux_stream *stream = yamux_table_find(&session->table, id);
    if (!stream || !stream->route || stream->route->unacked == 0 || --stream->route->unacked > 0) return;
    if (!stream->turn.next) lane_leave(stream->route);
    yamux_settle(stream);
}

// Returns false if the peer acknowledges bytes that were not sent, or takes an acknowledgement back.
static bool take_ack(yamux_lane *lane, uint32_t count) {
    if (count - lane->acked > lane->sent - lane->acked) return false;
    uint32_t kept = 0;
    for (uint32_t i = 0; i < lane->use_count; i++) {
        lane_use use = lane->uses[i];
        if (use.end - lane->acked > count - lane->acked) lane->uses[kept++] = use;
        else use_has_arrived(lane->session, use.stream);
    }
    lane->use_count = kept;
    lane->acked = count;
    return true;
}

void lane_take_closed(yamux_lane *lane, const cw_yamux_header *note) {
    cuv_yamux *session = lane->session;
    bool has_reported = !lane->carrier;
    lane_drop_carrier(lane, lane->fin_sent || is_dispensable(lane) ? 0 : CUV_E_RESET);
    lane->is_settled = true;
    // A peer that does not know the lane reports 0, which confirms nothing.
    take_ack(lane, note->length);
    if (!has_reported) yamux_put(session, CW_YAMUX_LANE_NOTE, CW_LANE_CLOSED_ACK, lane->id, lane->received);
    while (lane->use_count > 0 && !session->over) {
        uint32_t id = lane->uses[--lane->use_count].stream;
        // Even if the stream was reset here: at the peer, its RST waits for the lost bytes.
        yamux_put(session, CW_YAMUX_LANE_NOTE, CW_LANE_LOST, id, 0);
        yamux_stream *stream = session->over ? NULL : yamux_table_find(&session->table, id);
        if (stream) yamux_reset(stream, CUV_E_RESET);
    }
}

// Sending.

static void write_spans(yamux_lane *lane, const cuv_span *spans, int count) {
    lane->wrote_ms = lane_now(lane->session);
    int error = lane->carrier ? cuv_stream_write_spans(lane->carrier, spans, count, false) : 0;
    if (error) end(lane, error);
}

static void send_control(yamux_lane *lane, cw_lane_kind kind, uint32_t value) {
    uint8_t head[CW_LANE_HEADER_SIZE];
    cw_lane_header_write(head, &(cw_lane_header){.kind = kind, .value = value});
    write_spans(lane, &(cuv_span){head, sizeof head}, 1);
}

void lane_retire(yamux_lane *lane) {
    if (!lane->carrier || lane->fin_sent) return;
    lanes_wake(lane->session->lanes);
    lane->fin_sent = true;
    evict(lane);
    send_control(lane, CW_LANE_FIN, 0);
}

// Sends one frame of one stream. Calls on_drain as its last action.
static void take_turn(yamux_lane *lane, yamux_stream *stream) {
    cuv_yamux *session = lane->session;
    lane_route *route = stream->route;
    lane_set_origin(route);
    if (stream->state & YAMUX_GONE) return;
    uint8_t head[CW_LANE_HEADER_SIZE];
    cuv_span spans[SPANS + 1] = {{head, sizeof head}};
    size_t count = cuv_smaller(stream->queue.count, stream->send_window);
    count = cuv_smaller(count, lane->load > 1 ? SHARED_FRAME : CW_LANE_PAYLOAD_MAX);
    int used = 1 + cuv_queue_spans(&stream->queue, 0, &count, spans + 1, SPANS);
    if (!record_use(lane, route, lane->sent + (uint32_t)count)) return lane_retire(lane);
    cw_lane_header_write(head, &(cw_lane_header){CW_LANE_DATA, stream->id, route->sent, (uint32_t)count});
    cuv_link_remove(&stream->turn);
    lanes_wake(session->lanes);
    lane->sent += (uint32_t)count;
    lane->used_ms = stream->sent_ms = lane_now(session);
    session->carrier->bytes_written += count;   // the traffic of a tunnel includes its lanes
    stream->burst = (uint32_t)cuv_smaller(stream->burst + count, YAMUX_FRESH);
    stream->send_window -= (uint32_t)count;
    lane_record_sent(route, count);
    write_spans(lane, spans, used);
    if (session->over) return;
    cuv_queue_drop(session->loop, &stream->queue, count);
    yamux_enlist(stream);
    yamux_try_fin(stream);
    cuv_stream_left(&stream->base, count);
}

void lane_pump(yamux_lane *lane) {
    while (lane->carrier && cuv_stream_queued(lane->carrier) == 0 && !cuv_list_is_empty(&lane->ready))
        take_turn(lane, CUV_CONTAINER(lane->ready.next, yamux_stream, turn));
}

// Receiving.

// A frame for a stream that is not in the table may have been sent before our RST arrived.
static bool begin_data(yamux_lane *lane) {
    yamux_stream *stream = yamux_table_find(&lane->session->table, lane->frame.stream);
    if (!lane->id || lane->fin_received) return false;
    if (!stream) return true;
    if (stream->state & (YAMUX_WAITING | YAMUX_SYN_DUE)) return false;
    return yamux_window_receive(&stream->window, lane->frame.length);
}

// Returns false if the frame violates the protocol.
static bool take_frame(yamux_lane *lane) {
    switch (lane->frame.kind) {
        case CW_LANE_DATA: return begin_data(lane);
        case CW_LANE_HELLO:
            if (lane->id || !lane->frame.value) return false;
            lane->id = lane->frame.value;
            lane->session->lanes->is_unavailable = false;
            cuv_loop_soon(lane->session->loop, &lane->session->lanes->review);
            return true;
        case CW_LANE_ACK:
            if (!take_ack(lane, lane->frame.value)) return false;
            break;
        case CW_LANE_FIN:
            lane->fin_received = true;
            lane_retire(lane);
            break;
    }
    end_if_done(lane);
    return true;
}

static size_t take_header(yamux_lane *lane, const uint8_t *bytes, size_t count) {
    size_t part = cuv_smaller(count, CW_LANE_HEADER_SIZE - lane->head_count);
    memcpy(lane->head + lane->head_count, bytes, part);
    lane->head_count += (uint8_t)part;
    int used = cw_lane_header_read(&lane->frame, lane->head, lane->head_count);
    if (used == 0) return part;
    lane->head_count = 0;
    if (used < 0 || !take_frame(lane)) yamux_break_rules(lane->session);
    return part;
}

static size_t take_payload(yamux_lane *lane, const uint8_t *bytes, size_t count) {
    cuv_yamux *session = lane->session;
    uint32_t part = (uint32_t)cuv_smaller(count, lane->frame.length), offset = lane->frame.value;
    lane->frame.length -= part;
    lane->frame.value += part;
    lane->received += part;
    lane->used_ms = lane->heard_ms;
    session->carrier->bytes_read += part;
    lanes_wake(session->lanes);
    yamux_stream *stream = yamux_table_find(&session->table, lane->frame.stream);
    if (stream) lane_take_payload(stream, offset, bytes, part);
    return part;
}

static size_t on_read(void *ctx, cuv_stream *carrier, const uint8_t *bytes, size_t count) {
    (void)carrier;
    yamux_lane *lane = ctx;
    lane->heard_ms = lane_now(lane->session);
    lanes_heard(lane->session->lanes);
    for (size_t taken = 0; taken < count && lane->carrier;)
        taken += (lane->frame.length > 0 ? take_payload : take_header)(lane, bytes + taken, count - taken);
    return count;
}

// Time.

static uint64_t later(uint64_t one, uint64_t other) { return one > other ? one : other; }

// A stalled lane is given up soon if the tunnel works. After an outage of the whole path, TCP can need as long again to
// retransmit.
static bool has_timed_out(yamux_lane *lane, uint64_t now) {
    const cuv_yamux *session = lane->session;
    uint64_t before = lane->delivered, limit = TIMEOUT_MS + 8 * session->round_trip_ns / 1000000;
    if (cuv_tcp_acknowledged(lane->carrier, &lane->delivered) && lane->delivered > before) lane->sending_ms = now;
    if (now > later(session->heard_ms, lane->heard_ms + STALL_MS) + TUNNEL_SILENT_MS) lane->outage_ms = now;
    if (lane->outage_ms > lane->heard_ms) return now - lane->outage_ms > later(session->lost_timeout_ms, limit);
    return now - later(lane->heard_ms, lane->sending_ms) > limit;
}

bool lane_tick(yamux_lane *lane) {
    if (!lane->carrier) return false;
    uint64_t now = lane_now(lane->session);
    // The heartbeat exposes a lane that a firewall has dropped, before a stream takes it.
    bool is_due = lane->reported != lane->received || now - lane->wrote_ms >= HEARTBEAT_MS;
    if (is_due && cuv_stream_queued(lane->carrier) < CUV_QUEUE_HIGH) {
        lane->reported = lane->received;
        send_control(lane, CW_LANE_ACK, lane->received);
    }
    bool is_stalled = lane->carrier && lane_is_stalled(lane);
    if (is_stalled && has_timed_out(lane, now)) end(lane, CUV_E_TIMEOUT);
    else if (now - lane->used_ms >= LANE_IDLE_MS && !is_waiting(lane)) lane_retire(lane);
    return is_stalled || is_waiting(lane) || now - lane->used_ms < LANE_PAUSE_MS;
}

// The carrier.

static void on_end(void *ctx, cuv_stream *carrier) {
    (void)carrier;
    end(ctx, CUV_E_TRUNCATED);
}

static void on_broken(void *ctx, cuv_stream *carrier, int error) {
    (void)carrier;
    end(ctx, error ? error : CUV_E_CLOSED);
}

static void on_drain(void *ctx, cuv_stream *carrier) {
    (void)carrier;
    lane_pump(ctx);
}

static const cuv_reader reader = {.on_read = on_read, .on_end = on_end, .on_broken = on_broken};
static const cuv_writer writer = {.on_drain = on_drain, .on_broken = on_broken};
static const cuv_owner owner = {.on_closed = on_broken};

yamux_lane *lane_new(yamux_lanes *lanes, cuv_stream *carrier, uint32_t id) {
    yamux_lane *lane = cuv_object_take(lanes->session->loop, sizeof *lane);
    if (!lane) return NULL;
    *lane = (yamux_lane){.session = lanes->session, .carrier = carrier, .id = id};
    lane->used_ms = lane->heard_ms = lane->wrote_ms = lane_now(lanes->session);
    cuv_list_init(&lane->ready);
    cuv_list_add(&lanes->all, &lane->link);
    lanes->count += 1;
    lanes->open_count += 1;
    for (cuv_stream *at = carrier; at; at = at->carrier) at->flags &= ~(uint32_t)CUV_S_EXPENDABLE;
    cuv_stream_take_over(carrier, &owner, &writer, &reader, lane);
    cuv_stream_read_start(carrier);
    if (id) send_control(lane, CW_LANE_HELLO, id);
    return lane;
}

void lane_free(yamux_lane *lane) {
    cuv_link_remove(&lane->link);
    lane->session->lanes->count -= 1;
    free(lane->uses);
    cuv_object_give(lane->session->loop, lane, sizeof *lane);
}
