// SPDX-License-Identifier: MIT
// Reassembles a stream whose bytes arrive on several connections. Bytes that arrive out of order wait in sorted ranges
// (runs). They must fit into the stream's receive window, and are charged to the buffer budget. Offsets come from the
// peer, so each one is validated. Loop thread only.
#include "yamux_lanes.h"

enum {
    RUNS_MAX = 256,    // limit for out-of-order ranges; an honest sender switches connections far less often
    RUN_COST = 1024,   // memory that is charged for each run: the smallest buffer
};

stream_lane_state *stream_get_or_create_lane_state(yamux_stream *stream) {
    if (!stream->route) stream->route = cuv_object_take(stream->session->loop, sizeof *stream->route);
    if (stream->route) stream->route->stream = stream;
    return stream->route;
}

static void charge_reorder_memory(stream_lane_state *route, int64_t change) {
    route->early_bytes += (uint32_t)change;
    yamux_charge_extra_bytes(route->stream);
}

static void drop_first_range(stream_lane_state *route) {
    cuv_loop *loop = route->stream->session->loop;
    out_of_order_range *run = route->runs;
    CUV_ASSERT(run != NULL && route->run_count > 0);
    charge_reorder_memory(route, -(int64_t)(run->bytes.count + RUN_COST));
    route->runs = run->next;
    route->run_count -= 1;
    cuv_queue_clear(loop, &run->bytes);
    cuv_object_give(loop, run, sizeof *run);
}

void stream_clear_lane_state(stream_lane_state *route) {
    lane_mark_stream_idle(route);
    while (route->runs) drop_first_range(route);
}

// Sending.

static void send_lane_control_frame(const yamux_stream *stream, uint16_t kind, uint32_t value) {
    yamux_put(stream->session, CW_YAMUX_LANE_NOTE, kind, stream->id, value);
}

void lane_send_first_offset(stream_lane_state *route) {
    if (route->has_origin) return;
    route->has_origin = true;
    route->sent = 0;
    route->announced = 0;
    yamux_put_due_syn(route->stream);
    send_lane_control_frame(route->stream, CW_LANE_OFFSET, 0);
}

void lane_announce_offset(stream_lane_state *route) {
    if (route->announced == route->sent) return;
    route->announced = route->sent;
    send_lane_control_frame(route->stream, CW_LANE_OFFSET, route->sent);
}

// Receiving.

static bool has_stopped_receiving(const yamux_stream *stream) { return stream->state & (YAMUX_GONE | YAMUX_PEER_FIN); }

static bool is_in_window(const stream_lane_state *route, uint32_t offset, size_t count) {
    return (uint64_t)(offset - route->next) + count <= route->stream->window.size;
}

static void deliver_payload(yamux_stream *stream, const uint8_t *bytes, size_t count) {
    if (cuv_stream_deliver(&stream->base, bytes, count)) yamux_reset(stream, CUV_E_NO_MEMORY);
}

// Delivers the buffered bytes that are now in order, and then a deferred FIN or RST. A callback can detach the stream,
// which drops its runs.
static void deliver_in_order_ranges(stream_lane_state *route) {
    yamux_stream *stream = route->stream;
    while (!has_stopped_receiving(stream) && route->runs && route->runs->offset == route->next) {
        cuv_buf *buf = cuv_queue_pop(&route->runs->bytes);
        charge_reorder_memory(route, -(int64_t)cuv_buf_count(buf));
        route->runs->offset += (uint32_t)cuv_buf_count(buf);
        route->next = route->runs->offset;
        if (route->runs->bytes.count == 0) drop_first_range(route);
        deliver_payload(stream, buf->bytes + buf->start, cuv_buf_count(buf));
        cuv_buf_give(stream->base.loop, buf);
    }

    if (stream->state & YAMUX_GONE) return;
    // A run that starts before `next` means that the peer has sent the same bytes twice.
    if (route->runs && !is_in_window(route, route->runs->offset, 0)) return yamux_protocol_error(stream->session);

    if (route->next != route->end_offset) return;
    uint16_t flags = route->end_flags;
    route->end_flags = 0;
    if (flags & CW_YAMUX_FIN) yamux_take_fin(stream);
    if ((flags & CW_YAMUX_RST) && !(stream->state & YAMUX_GONE)) yamux_take_reset(stream);
}

// Returns the run that ends at `offset`, or a new one. Returns NULL at the limit, or when out of memory.
static out_of_order_range *find_or_add_range(stream_lane_state *route, uint32_t offset) {
    out_of_order_range **place = &route->runs;
    for (; *place && (*place)->offset - route->next <= offset - route->next; place = &(*place)->next)
        if ((uint32_t)((*place)->offset + (*place)->bytes.count) == offset) return *place;

    if (route->run_count == RUNS_MAX) return NULL;
    out_of_order_range *run = cuv_object_take(route->stream->base.loop, sizeof *run);
    if (!run) return NULL;

    *run = (out_of_order_range){.next = *place, .offset = offset};
    route->run_count += 1;
    charge_reorder_memory(route, RUN_COST);
    *place = run;
    return run;
}

static void buffer_out_of_order(stream_lane_state *route, uint32_t offset, const uint8_t *bytes, size_t count) {
    cuv_loop *loop = route->stream->base.loop;
    out_of_order_range *run = find_or_add_range(route, offset);
    if (!run || cuv_queue_append(loop, &run->bytes, bytes, count)) return yamux_reset(route->stream, CUV_E_NO_MEMORY);
    charge_reorder_memory(route, (int64_t)count);
}

void lane_receive_payload(yamux_stream *stream, uint32_t offset, const uint8_t *bytes, size_t count) {
    if (has_stopped_receiving(stream)) return;
    stream_lane_state *route = stream_get_or_create_lane_state(stream);
    if (!route) return yamux_reset(stream, CUV_E_NO_MEMORY);
    if (!is_in_window(route, offset, count)) return yamux_protocol_error(stream->session);
    if (!route->has_peer_origin || offset != route->next) return buffer_out_of_order(route, offset, bytes, count);
    route->next += (uint32_t)count;
    deliver_payload(stream, bytes, count);
    deliver_in_order_ranges(route);
}

void lane_receive_tunnel_payload(stream_lane_state *route, const uint8_t *bytes, size_t count) {
    if (!route->has_peer_origin) return deliver_payload(route->stream, bytes, count);
    uint32_t offset = route->tunnel_offset;
    route->tunnel_offset += (uint32_t)count;
    lane_receive_payload(route->stream, offset, bytes, count);
}

bool lane_defer_fin_or_rst(stream_lane_state *route, uint16_t flags) {
    if (route->next == route->tunnel_offset || has_stopped_receiving(route->stream)) return false;
    route->end_flags |= flags;
    route->end_offset = route->tunnel_offset;
    return true;
}

static void handle_offset_frame(yamux_stream *stream, uint32_t offset) {
    if (has_stopped_receiving(stream)) return;
    stream_lane_state *route = stream_get_or_create_lane_state(stream);
    if (!route) return yamux_reset(stream, CUV_E_NO_MEMORY);

    bool is_first = !route->has_peer_origin;
    // The first offset must be 0. A later one may be before `next`, if no data followed it and the stream continued on
    // a lane.
    if (is_first && offset != 0) return yamux_protocol_error(stream->session);

    route->has_peer_origin = true;
    route->tunnel_offset = offset;
    if (is_first && (stream->state & YAMUX_ACK_HELD)) send_lane_control_frame(stream, CW_LANE_KNOWN, 0);
    else if (is_first && stream->session->batch.lazy_count) yamux_leave_soon(stream->session);   // to send its ACK
    deliver_in_order_ranges(route);
}

void lane_handle_stream_control(yamux_stream *stream, const cw_yamux_header *note) {
    if (note->flags == CW_LANE_OFFSET) handle_offset_frame(stream, note->length);
    else if (stream->route) stream->route->is_known = true;
}
