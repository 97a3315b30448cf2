// SPDX-License-Identifier: MIT
// Decides on which connection a stream sends. Each end decides for its own direction. Loop thread only.
// Lanes help if the path loses packets without being full, or if the sender is blind: behind a proxy or an ingress, a
// whole window of each long stream would wait there in front of all other frames. A new connection begins with slow
// start, so short bursts and a stream that is alone stay in the tunnel.
#include "yamux_lanes.h"

enum {
    OBSERVE_MS = 20,
    SLOW_MS = 100,    // a stream that takes longer in the tunnel needs a lane, even if it is not long
    HOLD_MS = 700,    // maximum wait for a lane, plus eight round trips
    START = 2048,     // what a blind sender puts into the tunnel of a stream that is going to wait for a lane
};

typedef enum way { TUNNEL, TUNNEL_BY_ALLOWANCE, HOLD, LANE } way;

// The path.

static bool is_far(const cuv_yamux *session) {
    return session->round_trip_ns && session->growth.shortest_ns >= LANE_FAR_MS * 1000000ull;
}

static void observe(yamux_lanes *lanes, uint64_t now) {
    const cuv_yamux *session = lanes->session, *lowest = session;
    while (lowest->below && lowest->below->carrier) lowest = lowest->below;
    if (lowest->is_cut) return;
    if (now - (lowest->congested ? lanes->loss.sampled_ms : lanes->observed_ms) < OBSERVE_MS) return;
    lanes->observed_ms = lanes->used_ms = now;
    cuv_path path = cuv_tcp_path(lowest->carrier);
    lanes->round_trip_ms = (uint32_t)cuv_smaller(lanes->round_trip_ms, session->growth.shortest_ns / 1000000);
    lanes->is_blind = is_far(session) && path.shortest_us / 1000 < lanes->round_trip_ms / 4;
    if (lowest->congested && lane_loss_sample(&lanes->loss, path, now)) lanes->lossy_ms = now;
}

static bool lanes_help(const yamux_lanes *lanes, uint64_t now) {
    return (lanes->is_blind || (lanes->lossy_ms && now - lanes->lossy_ms < LANE_IDLE_MS)) && lanes_can_copy(lanes);
}

// The streams.

static void record_activity(yamux_lanes *lanes, uint32_t id) {
    if (id != lanes->last_stream) lanes->other_ms = lanes->last_ms;
    lanes->last_stream = id;
    lanes->last_ms = lane_now(lanes->session);
}

static bool is_alone(const yamux_lanes *lanes, const yamux_stream *stream, uint64_t now) {
    uint64_t other_ms = stream->id == lanes->last_stream ? lanes->other_ms : lanes->last_ms;
    return lanes->busy_count <= 1 && (!other_ms || now - other_ms > LANE_PAUSE_MS);
}

void lane_record_sent(lane_route *route, size_t count) {
    route->sent += (uint32_t)count;
    if (!route->busy.next) return;
    yamux_lanes *lanes = route->stream->session->lanes;
    record_activity(lanes, route->stream->id);
    route->moved = (uint32_t)cuv_smaller(route->moved + count, LANE_LONG);
    if (route->stream->burst >= YAMUX_FRESH) route->active_ms = lanes->last_ms;
    if (route->lane && lanes->lossy_ms) lanes->lossy_ms = lanes->last_ms;
}

void lane_leave(lane_route *route) {
    if (!route->lane) return;
    route->lane->load -= 1;
    route->lane = NULL;
    cuv_link_remove(&route->stream->turn);
}

void lane_rest(lane_route *route) {
    if (!route->busy.next) return;
    lane_leave(route);
    cuv_link_remove(&route->busy);
    route->stream->session->lanes->busy_count -= 1;
    route->waits_ms = 0;
    route->allowance = 0;
}

static void make_busy(yamux_lanes *lanes, lane_route *route, uint64_t now) {
    if (!route->busy.next) {
        if (now - route->active_ms > LANE_PAUSE_MS + 2ull * lanes->round_trip_ms) {
            route->moved = 0;
            route->began_ms = now;
        }
        cuv_list_add(&lanes->busy, &route->busy);
        lanes->busy_count += 1;
        lanes_wake(lanes);
    }
    route->active_ms = now;
}

bool lane_is_needed(const lane_route *route) { return route->lane ? route->lane->load > 1 : route->waits_ms != 0; }

// The choice.

// Of equal lanes it returns the oldest, so that the others become idle.
static yamux_lane *least_loaded(const yamux_lanes *lanes) {
    yamux_lane *best = NULL;
    for (cuv_link *at = lanes->all.next; at != &lanes->all; at = at->next) {
        yamux_lane *lane = CUV_CONTAINER(at, yamux_lane, link);
        if (lane_is_open(lane) && !lane_is_stalled(lane) && (!best || lane->load < best->load)) best = lane;
    }
    return best;
}

static way join(lane_route *route, yamux_lane *lane) {
    lane_leave(route);
    route->lane = lane;
    route->waits_ms = 0;
    lane->load += 1;
    return LANE;
}

static way stay_or_rebalance(const yamux_lanes *lanes, lane_route *route) {
    yamux_lane *best = route->lane->load > 1 ? least_loaded(lanes) : NULL;
    return best && best->load + 1 < route->lane->load ? join(route, best) : LANE;
}

static way allow(lane_route *route, uint32_t total) {
    if (route->moved >= total) return HOLD;
    route->allowance = total - route->moved;
    return TUNNEL_BY_ALLOWANCE;
}

// For a stream that has no lane, and is not alone.
static way compete(yamux_lanes *lanes, lane_route *route, size_t pending, uint64_t now) {
    // On a lane, data could overtake the stream's SYN.
    bool may_move = !(route->stream->state & YAMUX_UNACKED) || route->is_known;
    yamux_lane *best = least_loaded(lanes);
    if (best && best->load == 0 && may_move) return join(route, best);
    bool is_long = route->moved + pending > LANE_LONG;
    if (!route->waits_ms && (is_long || now - route->began_ms >= SLOW_MS)) {
        route->waits_ms = now;
        cuv_loop_soon(lanes->session->loop, &lanes->review);
    }
    if (!is_long) return TUNNEL;
    // Streams that crowd onto the first lane would fill it before the other lanes are there.
    bool has_time = now - route->waits_ms < HOLD_MS + 8ull * lanes->round_trip_ms;
    if (!has_time && !best) lanes->is_unavailable = true;   // the next streams do not wait again
    bool waits = has_time && (lanes_are_expected(lanes) || (best && !may_move));
    if (!waits) return best && may_move ? join(route, best) : TUNNEL;
    return lanes->is_blind ? allow(route, START) : TUNNEL;
}

// `pending`: bytes that the stream has to send. The stream is in no list of turns.
static way choose(yamux_stream *stream, size_t pending) {
    yamux_lanes *lanes = stream->session->lanes;
    lane_route *route = stream->route;
    uint64_t now = lane_now(stream->session);
    bool is_short = stream->burst + pending <= YAMUX_FRESH;
    if (route) route->allowance = 0;
    // In the tunnel, a short burst would only wait for the bytes on the lane.
    if (route && route->lane && (!is_short || route->unacked)) return stay_or_rebalance(lanes, route);
    if (route) lane_leave(route);
    if (is_short) return TUNNEL;
    observe(lanes, now);
    if (!lanes_help(lanes, now) || !(route = lane_route_of(stream))) return TUNNEL;
    make_busy(lanes, route, now);
    if (!is_alone(lanes, stream, now)) return compete(lanes, route, pending, now);
    route->waits_ms = 0;
    // Transfers often begin together. The path needs a round trip for the first bytes anyway.
    bool is_new = now - route->began_ms < lanes->round_trip_ms;
    return lanes->is_blind && is_new && lanes_are_expected(lanes) ? allow(route, LANE_LONG) : TUNNEL;
}

bool lane_diverts(yamux_stream *stream, size_t count) {
    cuv_yamux *session = stream->session;
    if (!session->lanes && (stream->burst + count <= YAMUX_FRESH || !is_far(session) || !lanes_of(session)))
        return false;
    record_activity(session->lanes, stream->id);
    if (stream->queue.count > 0 || (stream->state & YAMUX_WAITING)) return true;
    return choose(stream, count) != TUNNEL;
}

bool lane_enlist(yamux_stream *stream) {
    yamux_lanes *lanes = stream->session->lanes;
    if (stream->turn.next) return true;
    way choice = choose(stream, stream->queue.count);
    if (choice == HOLD) cuv_list_add(&lanes->held, &stream->turn);
    if (choice != LANE) return choice == HOLD;
    cuv_list_add(&stream->route->lane->ready, &stream->turn);
    cuv_loop_flush(stream->session->loop, &lanes->flush);
    return true;
}
