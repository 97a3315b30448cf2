// SPDX-License-Identifier: MIT
// A lane keeps a copy of each data frame until the peer acknowledges it. When a lane has closed, the peer reports how
// much has arrived, and the rest is resent in the tunnel. So a broken lane resets no stream. Loop thread only.
#include "resume/resume_session.h"
#include "yamux_lanes.h"

// Charges the change of the lane's copies to the buffer budget. `before`: their previous size.
static void charge_copies_to_budget(const yamux_lane *lane, size_t before) {
    int64_t change = (int64_t)lane->copies.count - (int64_t)before;
    lane->session->lanes->copied_bytes += change;

    cuv_stream *carrier = lane->session->carrier;
    uint32_t bytes = (uint32_t)lane->session->lanes->copied_bytes;
    if (carrier && lane->session->config.resumes) resume_session_set_extra_bytes(carrier, bytes);
    else if (carrier) cuv_memory_set_extra_bytes(carrier, bytes);
}

bool lanes_have_resend_memory(const yamux_lanes *lanes) {
    const cuv_stream *carrier = lanes->session->carrier;
    return carrier && lanes->copied_bytes < INT32_MAX && cuv_memory_has_headroom(carrier);
}

bool lane_copy_for_resend(yamux_lane *lane, const cuv_span *frame, int count) {
    if (!lanes_have_resend_memory(lane->session->lanes)) return false;
    size_t before = lane->copies.count;
    int error = cuv_queue_append_spans(lane->session->loop, &lane->copies, frame, count, 0);
    charge_copies_to_budget(lane, before);
    return error == 0;
}

void lane_drop_resend_copies(yamux_lane *lane) {
    size_t before = lane->copies.count;
    cuv_queue_clear(lane->session->loop, &lane->copies);
    charge_copies_to_budget(lane, before);
    cuv_link_remove(&lane->resend);
}

// Returns the unacknowledged rest of the oldest frame. There must be one.
static cw_lane_header *oldest_unacked_frame(yamux_lane *lane) {
    if (lane->oldest.length > 0) return &lane->oldest;
    uint8_t head[CW_LANE_HEADER_SIZE];
    size_t before = lane->copies.count;
    cw_lane_header_read(&lane->oldest, head, cuv_queue_read(lane->session->loop, &lane->copies, head, sizeof head));
    charge_copies_to_budget(lane, before);
    return &lane->oldest;
}

// Returns NULL if the stream has closed. A faulty peer may have opened another one with the same ID since.
static yamux_stream *find_stream_with_unacked_data(cuv_yamux *session, uint32_t id) {
    yamux_stream *stream = yamux_table_find(&session->table, id);
    return stream && stream->route && stream->route->unacked > 0 ? stream : NULL;
}

// Releases the next `count` bytes of the oldest frame, and moves them to `out` unless it is NULL.
static void release_copied_bytes(yamux_lane *lane, uint32_t count, uint8_t *out) {
    CUV_ASSERT(count <= lane->oldest.length);
    size_t before = lane->copies.count;
    if (out) cuv_queue_read(lane->session->loop, &lane->copies, out, count);
    else cuv_queue_drop(lane->session->loop, &lane->copies, count);
    charge_copies_to_budget(lane, before);

    lane->acked += count;
    lane->oldest.value += count;
    lane->oldest.length -= count;
    if (lane->oldest.length > 0) return;

    yamux_stream *stream = find_stream_with_unacked_data(lane->session, lane->oldest.stream);
    if (!stream || --stream->route->unacked > 0) return;
    if (!stream->turn.next) lane_unassign_stream(stream->route);
    yamux_settle(stream);
}

bool lane_handle_ack(yamux_lane *lane, uint32_t count) {
    if (count - lane->acked > lane->sent - lane->acked) return false;
    while (lane->acked != count)
        release_copied_bytes(lane, (uint32_t)cuv_smaller(oldest_unacked_frame(lane)->length, count - lane->acked),
                             NULL);
    return true;
}

void lanes_resend_in_tunnel(yamux_lanes *lanes, size_t max) {
    CUV_ASSERT(!cuv_list_is_empty(&lanes->resends));
    cuv_yamux *session = lanes->session;
    yamux_lane *lane = CUV_CONTAINER(lanes->resends.next, yamux_lane, resend);
    cw_lane_header frame = *oldest_unacked_frame(lane);
    uint32_t count = (uint32_t)cuv_smaller(frame.length, max);

    // The bytes are resent even if we have reset the stream, because the peer applies the RST only after them.
    yamux_stream *stream = find_stream_with_unacked_data(session, frame.stream);
    if (stream) stream->route->announced = frame.value + count;
    yamux_put(session, CW_YAMUX_LANE_NOTE, CW_LANE_OFFSET, frame.stream, frame.value);
    uint8_t *payload = yamux_put_data(session, frame.stream, count);
    if (!payload) return;
    release_copied_bytes(lane, count, payload);

    cuv_link_remove(&lane->resend);
    if (lane->acked != lane->sent) cuv_list_add(&lanes->resends, &lane->resend);
    yamux_write_batch(session);
}
