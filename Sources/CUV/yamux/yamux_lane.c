// SPDX-License-Identifier: MIT
// One lane: sends and parses its frames, and ends it. Both ends count the payload. When a lane has closed, each reports
// in the tunnel how much has arrived, so exactly the lost bytes are resent. Loop thread only.
#include <string.h>

#include "yamux_lanes.h"

enum {
    SPANS = 20,
    SHARED_FRAME = 16 * 1024,   // payload of a frame while streams take turns
    HEARTBEAT_MS = 500,         // a lane that has sent nothing for this long repeats its last ACK
    STALL_MS = 1500,            // silence until a lane counts as stalled, plus four round trips
    TIMEOUT_MS = 4000,          // silence until a lane is closed, plus eight round trips
};

static bool awaits_ack_or_fin(const yamux_lane *lane) { return lane->sent != lane->acked || lane->fin_sent; }

bool lane_is_open(const yamux_lane *lane) { return lane->carrier && lane->id && !lane->fin_sent; }

// Closing a lane loses no data, so its timeout is short.
static cuv_liveness_timing timing_of(const yamux_lane *lane) {
    uint64_t round_trip_ns = lane->session->path->last_ns;
    return (cuv_liveness_timing){
        .timeout_ms = STALL_MS + 4 * round_trip_ns / 1000000, .lost_ms = TIMEOUT_MS + 8 * round_trip_ns / 1000000};
}

static void expect_heartbeat(yamux_lane *lane) {
    cuv_liveness_heard(&lane->life, session_now_ms(lane->session));
    cuv_liveness_asked(&lane->life, 0, 0, lane->life.heard_ms);
}

bool lane_is_stalled(const yamux_lane *lane) {
    if (lane->life.state != CUV_PEER_ASKED) return true;
    return session_now_ms(lane->session) > cuv_liveness_due_ms(&lane->life, timing_of(lane));
}

// Returns whether the lane can close without reporting an error: nothing is in flight, and it is unused or the peer is
// closing the session.
static bool can_close_without_error(const yamux_lane *lane) {
    if (lane->sent != lane->acked || lane_is_stalled(lane)) return false;
    return lane->session->no_more_opens || session_now_ms(lane->session) - lane->used_ms > LANE_PAUSE_MS;
}

// Closing.

// Takes all streams off the lane. They choose another connection when the `review` hook runs.
static void evict_streams(yamux_lane *lane) {
    yamux_lanes *lanes = lane->session->lanes;
    for (cuv_link *at = lanes->busy.next; at != &lanes->busy; at = at->next) {
        stream_lane_state *route = CUV_CONTAINER(at, stream_lane_state, busy);
        if (route->lane != lane) continue;
        bool can_send = route->stream->turn.next;
        lane_unassign_stream(route);
        if (can_send) cuv_list_add(&lanes->held, &route->stream->turn);
    }
    if (!lane->session->over) cuv_loop_soon(lane->session->loop, &lanes->review);
}

void lane_drop_carrier(yamux_lane *lane, int error) {
    cuv_yamux *session = lane->session;
    cuv_stream *carrier = lane->carrier;
    if (!carrier) return;
    lane->carrier = NULL;
    CUV_ASSERT(session->lanes->open_count > 0);
    session->lanes->open_count -= 1;
    evict_streams(lane);
    cuv_stream_take_over(carrier, NULL, NULL, NULL, NULL);
    (error || session->over ? cuv_stream_abort : cuv_stream_close)(carrier);
    if (session->events->on_lane_closed) session->events->on_lane_closed(session->ctx, session, error);
}

static void close_lane(yamux_lane *lane, int error) {
    if (!lane->carrier) return;
    lane_drop_carrier(lane, lane->fin_received || can_close_without_error(lane) ? 0 : error);
    if (lane->id) yamux_put(lane->session, CW_YAMUX_LANE_NOTE, CW_LANE_CLOSED, lane->id, lane->received);
    else lane->is_settled = true;
}

static void close_if_drained(yamux_lane *lane) {
    if (lane->fin_received && lane->sent == lane->acked) close_lane(lane, 0);
}

void lane_handle_closed_frame(yamux_lane *lane, const cw_yamux_header *note) {
    cuv_yamux *session = lane->session;
    bool has_reported = !lane->carrier;
    lane_drop_carrier(lane, lane->fin_sent || can_close_without_error(lane) ? 0 : CUV_E_RESET);
    lane->is_settled = true;
    if (!lane_handle_ack(lane, note->length)) return yamux_protocol_error(session);
    if (!has_reported) yamux_put(session, CW_YAMUX_LANE_NOTE, CW_LANE_CLOSED_ACK, lane->id, lane->received);
    if (lane->acked == lane->sent || session->over) return;
    cuv_list_add(&session->lanes->resends, &lane->resend);
    yamux_leave_soon(session);
}

// Sending.

static void write_spans(yamux_lane *lane, const cuv_span *spans, int count) {
    lane->wrote_ms = session_now_ms(lane->session);
    int error = lane->carrier ? cuv_stream_write_spans(lane->carrier, spans, count, false) : 0;
    if (error) close_lane(lane, error);
}

static void send_control_frame(yamux_lane *lane, cw_lane_kind kind, uint32_t value) {
    uint8_t head[CW_LANE_HEADER_SIZE];
    cw_lane_header_write(head, &(cw_lane_header){.kind = kind, .value = value});
    write_spans(lane, &(cuv_span){head, sizeof head}, 1);
}

void lane_retire(yamux_lane *lane) {
    if (!lane->carrier || lane->fin_sent) return;
    lanes_start_ticking(lane->session->lanes);
    lane->fin_sent = true;
    lane->retired_ms = session_now_ms(lane->session);
    evict_streams(lane);
    send_control_frame(lane, CW_LANE_FIN, 0);
}

// Sends one frame of one stream. Calls on_drain as its last action.
static void send_data_frame(yamux_lane *lane, yamux_stream *stream) {
    cuv_yamux *session = lane->session;
    stream_lane_state *route = stream->route;
    lane_send_first_offset(route);
    if (stream->state & YAMUX_GONE) return;

    uint8_t head[CW_LANE_HEADER_SIZE];
    cuv_span spans[SPANS + 1] = {{head, sizeof head}};
    size_t count = cuv_smaller(stream->queue.count, stream->send_window);
    count = cuv_smaller(count, lane->load > 1 ? SHARED_FRAME : CW_LANE_PAYLOAD_MAX);
    int used = 1 + cuv_queue_spans(&stream->queue, 0, &count, spans + 1, SPANS);
    cw_lane_header_write(head, &(cw_lane_header){CW_LANE_DATA, stream->id, route->sent, (uint32_t)count});
    if (!lane_copy_for_resend(lane, spans, used)) return lane_retire(lane);

    route->unacked += 1;
    cuv_link_remove(&stream->turn);
    lanes_start_ticking(session->lanes);
    lane->sent += (uint32_t)count;
    stream->sent_ms = session_now_ms(session);
    lane->used_ms = stream->sent_ms;
    session->carrier->bytes_written += count;   // the traffic of a tunnel includes its lanes
    stream->burst = (uint32_t)cuv_smaller(stream->burst + count, CUV_SHORT);
    stream->send_window -= (uint32_t)count;
    lane_record_sent(route, count);

    write_spans(lane, spans, used);
    if (session->over) return;

    yamux_drop_sent(stream, count);
    yamux_enlist(stream);
    yamux_try_fin(stream);
    cuv_stream_dequeue(&stream->base, count);
}

void lane_send_queued_data(yamux_lane *lane) {
    while (lane->carrier && cuv_stream_queued(lane->carrier) == 0 && !cuv_list_is_empty(&lane->ready))
        send_data_frame(lane, CUV_CONTAINER(lane->ready.next, yamux_stream, turn));
}

// Receiving.

// Returns false if the frame violates the protocol.
static bool handle_frame(yamux_lane *lane) {
    switch (lane->frame.kind) {
        case CW_LANE_DATA: return lane->id && !lane->fin_received;
        case CW_LANE_HELLO:
            if (lane->id || !lane->frame.value) return false;
            if (lane->closed_ids >> (lane->frame.value % 64) & 1) {
                close_lane(lane, lane->fin_sent ? 0 : CUV_E_RESET);
                return true;
            }
            lane->id = lane->frame.value;
            lane->session->lanes->is_unavailable = false;
            cuv_loop_soon(lane->session->loop, &lane->session->lanes->review);
            return true;
        case CW_LANE_ACK:
            if (!lane_handle_ack(lane, lane->frame.value)) return false;
            break;
        case CW_LANE_FIN:
            lane->fin_received = true;
            lane_retire(lane);
            break;
    }

    close_if_drained(lane);
    return true;
}

static size_t parse_header(yamux_lane *lane, const uint8_t *bytes, size_t count) {
    size_t part = cuv_smaller(count, CW_LANE_HEADER_SIZE - lane->head_count);
    memcpy(lane->head + lane->head_count, bytes, part);
    lane->head_count += (uint8_t)part;
    int used = cw_lane_header_read(&lane->frame, lane->head, lane->head_count);
    if (used == 0) return part;
    lane->head_count = 0;
    if (used < 0 || !handle_frame(lane)) yamux_protocol_error(lane->session);
    return part;
}

static size_t deliver_payload(yamux_lane *lane, const uint8_t *bytes, size_t count) {
    cuv_yamux *session = lane->session;
    uint32_t part = (uint32_t)cuv_smaller(count, lane->frame.length);
    uint32_t offset = lane->frame.value;

    lane->frame.length -= part;
    lane->frame.value += part;
    lane->received += part;
    lane->used_ms = lane->life.heard_ms;
    session->carrier->bytes_read += part;
    lanes_start_ticking(session->lanes);

    // A frame for a stream that is not in the table may have been sent before our RST arrived.
    yamux_stream *stream = yamux_table_find(&session->table, lane->frame.stream);
    if (!stream) return part;
    // Only what has arrived counts against the window: the rest of the frame may come in the tunnel.
    bool is_allowed = !(stream->state & (YAMUX_WAITING | YAMUX_SYN_DUE)) && cuv_window_receive(&stream->window, part);
    if (is_allowed) lane_receive_payload(stream, offset, bytes, part);
    else yamux_protocol_error(session);
    return part;
}

static size_t on_read(void *ctx, cuv_stream *carrier, const uint8_t *bytes, size_t count) {
    (void)carrier;
    yamux_lane *lane = ctx;
    expect_heartbeat(lane);
    lanes_record_activity(lane->session->lanes);
    for (size_t taken = 0; taken < count && lane->carrier;)
        taken += (lane->frame.length > 0 ? deliver_payload : parse_header)(lane, bytes + taken, count - taken);
    return count;
}

// Time.

// The timeout also limits how long a peer can keep a retired lane open.
static bool has_timed_out(yamux_lane *lane, uint64_t now) {
    cuv_liveness_timing timing = timing_of(lane);
    if (lane->fin_sent && now - lane->retired_ms > timing.lost_ms) return true;
    return cuv_liveness_look(&lane->life, timing, (cuv_delivery){0}, now) == CUV_LIVENESS_GIVE_UP;
}

bool lane_tick(yamux_lane *lane) {
    if (!lane->carrier) return false;
    uint64_t now = session_now_ms(lane->session);

    // The heartbeat reveals a lane that a firewall has dropped, before a stream is assigned to it.
    bool is_due = lane->reported != lane->received || now - lane->wrote_ms >= HEARTBEAT_MS;
    if (is_due && cuv_stream_queued(lane->carrier) < CUV_QUEUE_HIGH) {
        lane->reported = lane->received;
        send_control_frame(lane, CW_LANE_ACK, lane->received);
    }

    bool is_stalled = lane->carrier && lane_is_stalled(lane);
    if (has_timed_out(lane, now)) close_lane(lane, CUV_E_TIMEOUT);
    else if (now - lane->used_ms >= LANE_IDLE_MS && !awaits_ack_or_fin(lane)) lane_retire(lane);
    return is_stalled || awaits_ack_or_fin(lane) || now - lane->used_ms < LANE_PAUSE_MS;
}

// The carrier.

static void on_end(void *ctx, cuv_stream *carrier) {
    (void)carrier;
    close_lane(ctx, CUV_E_TRUNCATED);
}

static void on_broken(void *ctx, cuv_stream *carrier, int error) {
    (void)carrier;
    close_lane(ctx, error ? error : CUV_E_CLOSED);
}

static void on_drain(void *ctx, cuv_stream *carrier) {
    (void)carrier;
    lane_send_queued_data(ctx);
}

static const cuv_reader reader = {.on_read = on_read, .on_end = on_end, .on_broken = on_broken};
static const cuv_writer writer = {.on_drain = on_drain, .on_broken = on_broken};
static const cuv_owner owner = {.on_closed = on_broken};

yamux_lane *lane_new(yamux_lanes *lanes, cuv_stream *carrier, uint32_t id) {
    yamux_lane *lane = cuv_object_take(lanes->session->loop, sizeof *lane);
    if (!lane) return NULL;

    *lane = (yamux_lane){.session = lanes->session, .carrier = carrier, .id = id};
    lane->wrote_ms = session_now_ms(lanes->session);
    lane->used_ms = lane->wrote_ms;
    expect_heartbeat(lane);
    cuv_list_init(&lane->ready);
    cuv_list_add(&lanes->all, &lane->link);
    lanes->count += 1;
    lanes->open_count += 1;

    cuv_memory_mark_shared_carrier(carrier);
    cuv_stream_set_account(carrier, lanes->session->account);
    cuv_stream_take_over(carrier, &owner, &writer, &reader, lane);
    cuv_stream_read_start(carrier);
    if (id) send_control_frame(lane, CW_LANE_HELLO, id);
    return lane;
}

void lane_free(yamux_lane *lane) {
    CUV_ASSERT(lane->session->lanes->count > 0);
    cuv_link_remove(&lane->link);
    lane->session->lanes->count -= 1;
    lane_drop_resend_copies(lane);
    cuv_object_give(lane->session->loop, lane, sizeof *lane);
}
