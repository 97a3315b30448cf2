// SPDX-License-Identifier: MIT
// Implements cuv_relay.h. Loop thread only.
#include "cuv_relay.h"

#include <string.h>

#include "core/stream_core.h"
#include "cuv_resume.h"
#include "cuv_tcp.h"
#include "cw_resume.h"

enum {
    // Up to this size, a client's last bytes fit into the agent's window, even if the service is not reading.
    MAX_REQUEST = 64 * 1024,
    // An idle WebSocket sends a ping every 10 s. In step with that, each check would find unacknowledged bytes.
    CHECK_MS = 9000,
    FLUSH_CHECK_MS = 50,
};

static void on_timer(void *ctx);

static void arm_timer(cuv_relay *relay, uint64_t milliseconds) {
    if (!relay->timer) relay->timer = cuv_timer_new(relay->first.stream->loop, on_timer, relay);
    if (relay->timer) cuv_timer_arm(relay->timer, milliseconds);
    else cuv_relay_abort(relay);
}

static bool is_reset(int error) { return error == CUV_E_RESET || error == CUV_E_TRUNCATED; }

bool cuv_relay_left_unread(const cuv_relay *relay) {
    return is_reset(relay->error) && (relay->first.has_ended || relay->second.has_ended);
}

bool cuv_relay_is_half_closed(const cuv_relay *relay) {
    const cuv_stream *second = relay->second.stream;
    return relay->state != CUV_RELAY_CLOSING && !relay->first.flow && second && second->queued == 0;
}

// Ending.

static void record_error(cuv_relay *relay, int error) {
    // A timeout has discarded the last bytes, so the reset before it was no normal end.
    if (error == CUV_E_TIMEOUT && is_reset(relay->error)) relay->error = error;
    if (relay->error || !error) return;
    relay->error = error;
    if (relay->on_failure) relay->on_failure(relay->ctx, error);
}

static void record_first_end(cuv_relay *relay, cuv_relay_side *side) {
    if (!relay->first.was_first && !relay->second.was_first) side->was_first = true;
}

static void stop_flow(cuv_relay_side *side) {
    if (!side->flow) return;
    side->result.bytes = cuv_flow_bytes(side->flow);
    side->result.throttled = cuv_flow_is_throttled(side->flow);
    side->first_ack = cuv_flow_first_ack(side->flow);
    cuv_flow_stop(side->flow);
    side->flow = NULL;
}

static void stop(cuv_relay *relay, int error) {
    record_error(relay, error);
    relay->state = CUV_RELAY_CLOSING;
    cuv_timer_free(&relay->timer);
    stop_flow(&relay->first);
    stop_flow(&relay->second);
}

static void end(cuv_relay *relay, int error, void (*close)(cuv_stream *)) {
    stop(relay, error);
    if (relay->first.stream) close(relay->first.stream);
    if (relay->second.stream) close(relay->second.stream);
}

void cuv_relay_abort(cuv_relay *relay) {
    stop(relay, CUV_E_ABORTED);
    // A forward must not take this for a reset by the service, which would excuse the loss of its bytes.
    cuv_stream *first = relay->first.stream;
    if (first && !relay->first.has_ended && cuv_resume_unacknowledged(first) >= 0)
        cuv_resume_give_up(first, CUV_E_ABORTED, CW_RESUME_EXPIRED);
    end(relay, CUV_E_ABORTED, cuv_stream_abort);
}

void cuv_relay_abort_after_first(cuv_relay *relay) {
    relay->aborts_after_first = true;
    if (relay->state == CUV_RELAY_HALF_CLOSED) arm_timer(relay, FLUSH_CHECK_MS);
}

static cuv_relay_side *side_of(cuv_relay *relay, const cuv_stream *stream) {
    return stream == relay->first.stream ? &relay->first : &relay->second;
}

static void on_open(void *ctx, cuv_stream *stream) {
    const cuv_relay_side *side = side_of(ctx, stream);
    if (side->owner && side->owner->on_open) side->owner->on_open(side->owner_ctx, stream);
}

static void on_closed(void *ctx, cuv_stream *stream, int status) {
    cuv_relay *relay = ctx;
    cuv_relay_side *side = side_of(relay, stream);
    side->stream = NULL;
    if (side->owner && side->owner->on_closed) side->owner->on_closed(side->owner_ctx, stream, status);

    if (relay->state == CUV_RELAY_CLOSING) {
        record_error(relay, status);
    } else {
        record_first_end(relay, side);
        end(relay, status ? status : CUV_E_CLOSED, cuv_stream_abort);
    }

    cuv_stream *first = relay->first.stream;
    if (side == &relay->second) relay->has_discarded = cuv_tcp_has_discarded(stream);
    if (first) cuv_resume_release_last_ack(first, status || cuv_tcp_has_refused(stream));
    if (!first && !relay->second.stream && relay->on_closed) relay->on_closed(relay->ctx);
}

// Waiting.

static bool has_unacknowledged_bytes(const cuv_stream *stream) {
    int64_t end_to_end = cuv_resume_unacknowledged(stream);
    if (end_to_end >= 0) return end_to_end > 0;
    cuv_delivery delivery = cuv_stream_delivery(stream);
    return stream->queued > 0 || (delivery.unacknowledged > 0 && !delivery.is_shared);
}

// A client that has exited looks like one that has half-closed and waits, until its system resets a keepalive probe. No
// event reports that reset, and a service that ignores the end of its input would never cause one. The agent still
// delivers all bytes: it passes the reset on when the service has acknowledged them.
static void check_half_closed_client(cuv_relay *relay) {
    cuv_stream *client = relay->first.stream, *service = relay->second.stream;
    cuv_timer_arm(relay->timer, CHECK_MS);

    // No flow reports the progress of the last bytes any more.
    uint32_t stalled_ms = cuv_stream_stalled_ms(service);
    if (stalled_ms < CHECK_MS) cuv_stream_report_progress(client);

    bool is_socket = strcmp(client->ops->name, "tcp") == 0 || strcmp(client->ops->name, "tls") == 0;
    if (!is_socket || cuv_loop_now_ms(client->loop) < relay->orphaned_ms) return;
    bool has_arrived = cuv_relay_is_half_closed(relay) && !has_unacknowledged_bytes(service);
    bool has_waited = has_arrived || stalled_ms >= CUV_DRAIN_SERVICE_MS;
    if (has_waited && cuv_tcp_is_reset(client)) end(relay, CUV_E_RESET, cuv_stream_break_off);
    else cuv_tcp_set_probe_idle(client, CHECK_MS / 1000);
}

// A service may pause while it reads a complete job, unless it sends: a client that has left would reset it, too.
static void check_receiver_of_rest(cuv_relay *relay) {
    cuv_stream *receiver = relay->first.flow ? relay->second.stream : relay->first.stream;
    bool has_job = relay->first.flow && cuv_stream_has_ended(relay->first.stream) && !relay->has_unwanted_bytes;
    cuv_drain drain = {.role = has_job ? CUV_DRAIN_SERVICE : CUV_DRAIN_PEER};
    drain.stalled_ms = cuv_stream_stalled_ms(receiver);
    if (cuv_stream_check_stall(receiver, drain) == CUV_DRAIN_WAIT) arm_timer(relay, CUV_DRAIN_STALL_MS);
    else end(relay, CUV_E_TIMEOUT, cuv_stream_abort);
}

static void on_timer(void *ctx) {
    cuv_relay *relay = ctx;
    CUV_ASSERT(relay->state == CUV_RELAY_HALF_CLOSED || relay->state == CUV_RELAY_DRAINING);
    if (relay->state == CUV_RELAY_DRAINING) check_receiver_of_rest(relay);
    else if (!relay->aborts_after_first) check_half_closed_client(relay);
    else if (cuv_relay_is_half_closed(relay)) cuv_relay_abort(relay);
    else arm_timer(relay, FLUSH_CHECK_MS);
}

// The ends of the directions.

static void pass_end_of_service(cuv_relay *relay) {
    if (cuv_tcp_has_refused(relay->second.stream)) cuv_resume_report_refusal(relay->first.stream);
    cuv_stream_shut(relay->first.stream);
}

static void handle_end(cuv_relay *relay, cuv_relay_side *source, const cuv_relay_side *sink) {
    source->has_ended = true;
    if (!relay->first.has_ended) cuv_resume_hold_last_ack(relay->first.stream);
    if (relay->holds_end) pass_end_of_service(relay);
    if (relay->error) return end(relay, 0, cuv_stream_break_off);
    if (sink->has_ended) return end(relay, 0, cuv_stream_close);
    if (source == &relay->second) return;

    // The service may have closed already, behind a response that waits for its reader.
    relay->holds_end = sink->stream->flags & CUV_S_SERVICE;
    if (relay->holds_end) cuv_flow_keep_open(sink->flow);

    // Without resumption, an upload may still wait in a node.
    bool is_upload = source->result.unanswered_bytes > MAX_REQUEST;
    relay->state = CUV_RELAY_HALF_CLOSED;
    relay->orphaned_ms = cuv_loop_now_ms(sink->stream->loop) + (is_upload ? CUV_DRAIN_HIDDEN_MS : CUV_DRAIN_ORPHAN_MS);
    arm_timer(relay, relay->aborts_after_first ? FLUSH_CHECK_MS : CHECK_MS);
}

static size_t discard_bytes(void *ctx, cuv_stream *stream, const uint8_t *bytes, size_t count) {
    (void)stream, (void)bytes;
    ((cuv_relay *)ctx)->has_unwanted_bytes = true;
    return count;
}

// What the sink sent before it broke still goes to the source, as long as that reads it.
static void handle_broken_sink(cuv_relay *relay, const cuv_relay_side *source, const cuv_relay_side *sink, int error) {
    static const cuv_reader discarding_reader = {.on_read = discard_bytes};
    if (relay->state == CUV_RELAY_DRAINING) return end(relay, error, cuv_stream_abort);
    // The sink had ended its direction, but its last bytes may still be queued for the source.
    if (!sink->flow) return end(relay, error, cuv_stream_break_off);

    relay->state = CUV_RELAY_DRAINING;
    record_error(relay, error);
    if (relay->state != CUV_RELAY_DRAINING) return;

    // The bytes of the source are discarded, so that it never waits for the sink.
    cuv_stream_set_reader(source->stream, &discarding_reader, relay);
    cuv_stream_read_start(source->stream);
    cuv_stream_stalled_ms(source->stream);
    arm_timer(relay, CUV_DRAIN_STALL_MS);
}

static void on_flow_done(void *ctx, cuv_flow *flow, cuv_flow_result result) {
    cuv_relay *relay = ctx;
    bool is_first = flow == relay->first.flow, has_ended = result.end == CUV_FLOW_STREAM_END;
    cuv_relay_side *source = is_first ? &relay->first : &relay->second;
    cuv_relay_side *sink = is_first ? &relay->second : &relay->first;
    source->flow = NULL;
    source->result = result;
    source->first_ack = cuv_flow_first_ack(flow);
    record_first_end(relay, result.end == CUV_FLOW_SINK_BROKE ? sink : source);

    if (has_ended) handle_end(relay, source, sink);
    else if (result.end == CUV_FLOW_SINK_BROKE) handle_broken_sink(relay, source, sink, result.error);
    else end(relay, result.error, cuv_stream_break_off);

    if (has_ended && is_first && result.unanswered_bytes > 0 && relay->on_unanswered_end)
        relay->on_unanswered_end(relay->ctx, result.unanswered_bytes, result.unanswered_ms);
}

static void take_over(cuv_relay *relay, cuv_relay_side *side, cuv_stream *stream) {
    static const cuv_owner owner = {.on_open = on_open, .on_closed = on_closed};
    if (!stream) return;
    *side = (cuv_relay_side){.stream = stream, .owner = stream->owner, .owner_ctx = stream->owner_ctx};
    cuv_stream_set_owner(stream, &owner, relay);
    cuv_tcp_set_reset_if_killed(stream);
}

static cuv_flow *start_flow(cuv_relay *relay, cuv_stream *source, cuv_stream *sink) {
    return cuv_flow_start(&(cuv_flow_config){
        .source = source, .sink = sink, .envelope = relay->envelope, .on_done = on_flow_done, .ctx = relay});
}

void cuv_relay_start(cuv_relay *relay, cuv_stream *first, cuv_stream *second) {
    take_over(relay, &relay->first, first);
    take_over(relay, &relay->second, second);
    if (!first || !second) return cuv_relay_abort(relay);

    relay->first.flow = start_flow(relay, first, second);
    relay->second.flow = start_flow(relay, second, first);
    if (!relay->first.flow || !relay->second.flow) cuv_relay_abort(relay);
}
