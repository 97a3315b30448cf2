// SPDX-License-Identifier: MIT
// Decides on which connection a stream sends. Each end decides for its own direction. Loop thread only.
//
// Lanes help in two cases. The path loses packets without being congested. Or the sender is blind, which means that its
// TCP connection ends at a proxy or an ingress that hides the real path. There, a whole window of each long stream
// would queue in front of all other frames. But a lane takes round trips to open, and begins with slow start. So short
// bursts stay in the tunnel, and so does a stream that is alone, unless pings show that it builds a long queue. A blind
// sender also leaves there what the path delivers quickly, by its measured rate. Any other stream takes a free lane. If
// there is none, a long stream waits briefly for a new lane, and then shares one.
#include "yamux_lanes.h"

enum {
    SLOW_MS = 100,        // a stream that takes longer in the tunnel needs a lane, even if it is not long
    HOLD_MS = 700,        // maximum wait for a lane, plus eight round trips
    TUNNEL_START = 2048,  // bytes of a stream that a blind sender may always send in the tunnel
    SMALL_MS = 3000,      // how long after a small stream further ones are expected
    QUEUE_MS = 200,       // the queue that long streams may build in the tunnel, if no small ones are expected
    QUEUE_SHARE = 8,      // if some are, the queue is this fraction of a round trip
};

// Where a stream sends next: in the tunnel, in the tunnel up to route->allowance bytes, nowhere yet, or on its lane.
typedef enum connection_choice { TUNNEL, TUNNEL_BY_ALLOWANCE, HOLD, LANE } connection_choice;

static bool would_lanes_help(yamux_lanes *lanes, uint64_t now) {
    const cuv_yamux *connection = outermost_session(lanes->session);
    if (connection->over) return false;
    bool is_cut = connection->resumption.is_cut;
    if (!is_cut && cuv_path_observe(connection->path, connection->carrier, connection->congested))
        yamux_tell(lanes->session, CUV_PATH_LOSES_PACKETS, 0, lanes->survey->losses);
    lanes->used_ms = now;
    return (lanes->survey->is_hidden || cuv_path_is_lossy(connection->path, now)) && lanes_have_resend_memory(lanes);
}

// Tracking the activity of streams.

void lanes_record_small_stream(yamux_lanes *lanes, uint32_t id) {
    if (id != lanes->last_stream) lanes->other_ms = lanes->last_ms;
    lanes->last_stream = id;
    lanes->last_ms = session_now_ms(lanes->session);
}

// A large call begins with a short write, too: its head. So that counts only beside an older transfer. Otherwise a
// stream shows that it is small when it ends, or when it sends another short message.
static bool is_small_message(const yamux_lanes *lanes, const yamux_stream *stream, size_t count, uint64_t now) {
    if (stream->burst > 0 || stream->queue.count > 0 || count > CUV_SHORT) return false;
    if (stream->route && now - stream->route->active_ms <= LANE_PAUSE_MS) return false;
    if (stream->base.bytes_written > 0) return true;
    if (lanes->busy_count == 0) return false;

    const stream_lane_state *oldest = CUV_CONTAINER(lanes->busy.next, stream_lane_state, busy);
    uint32_t round_trip_ms = lanes->survey->round_trip_ms;
    bool is_sending = oldest->stream->queue.count > 0 || now - oldest->active_ms < round_trip_ms / 2;
    return is_sending && now - oldest->began_ms > round_trip_ms;
}

static bool expects_small_streams(const yamux_lanes *lanes, const yamux_stream *stream, uint64_t now) {
    uint64_t other_ms = stream->id == lanes->last_stream ? lanes->other_ms : lanes->last_ms;
    return other_ms && now - other_ms <= SMALL_MS;
}

static void measure_soon(yamux_lanes *lanes) {
    lanes->needs_rate = true;
    if (!yamux_is_pinging(lanes->session)) cuv_loop_soon(lanes->session->loop, &lanes->review);
}

void lane_record_sent(stream_lane_state *route, size_t count) {
    route->sent += (uint32_t)count;
    if (!route->busy.next || route->stream->session->over) return;
    yamux_lanes *lanes = route->stream->session->lanes;
    uint64_t now = session_now_ms(lanes->session);
    route->moved = (uint32_t)cuv_smaller(route->moved + count, INT32_MAX);
    if (route->stream->burst >= CUV_SHORT) route->active_ms = now;
    if (route->lane && lanes->survey->lossy_ms) lanes->survey->lossy_ms = now;
    if (route->lane && cuv_path_is_bloated(lanes->session->path, now)) lanes->survey->bloated_ms = now;
    if (!lanes->survey->is_hidden) return;

    // Only a ping shows the queue that a large burst builds in the tunnel.
    path_rate_record_sent(&lanes->survey->rate, count, !route->lane, cuv_now_ns());
    if (lanes->busy_count == 1 && lanes->survey->rate.current.in_tunnel > CW_YAMUX_INITIAL_WINDOW) measure_soon(lanes);
}

void lane_unassign_stream(stream_lane_state *route) {
    if (!route->lane) return;
    CUV_ASSERT(route->lane->load > 0);
    route->lane->load -= 1;
    route->lane = NULL;
    cuv_link_remove(&route->stream->turn);
}

void lane_mark_stream_idle(stream_lane_state *route) {
    if (!route->busy.next) return;
    lane_unassign_stream(route);
    cuv_link_remove(&route->busy);
    CUV_ASSERT(route->stream->session->lanes->busy_count > 0);
    route->stream->session->lanes->busy_count -= 1;
    route->waits_ms = 0;
    route->allowance = 0;
}

static void mark_busy(yamux_lanes *lanes, stream_lane_state *route, uint64_t now) {
    if (!route->busy.next) {
        if (now - route->active_ms > LANE_PAUSE_MS + 2ull * lanes->survey->round_trip_ms) {
            route->moved = 0;
            route->began_ms = now;
        }
        // The time between transfers says nothing about the path.
        if (lanes->busy_count == 0) lanes->survey->rate.current = (path_sample){0};
        cuv_list_add(&lanes->busy, &route->busy);
        lanes->busy_count += 1;
        lanes_start_ticking(lanes);
    }
    route->active_ms = now;
}

bool stream_needs_own_lane(const stream_lane_state *route) {
    return route->lane ? route->lane->load > 1 : route->waits_ms != 0;
}

// Choosing a connection.

// Among equally loaded lanes, returns the oldest, so that the others become idle and close.
static yamux_lane *least_loaded_lane(const yamux_lanes *lanes) {
    yamux_lane *best = NULL;
    for (cuv_link *at = lanes->all.next; at != &lanes->all; at = at->next) {
        yamux_lane *lane = CUV_CONTAINER(at, yamux_lane, link);
        if (lane_is_open(lane) && !lane_is_stalled(lane) && (!best || lane->load < best->load)) best = lane;
    }
    return best;
}

static connection_choice assign_to_lane(stream_lane_state *route, yamux_lane *lane) {
    lane_unassign_stream(route);
    route->lane = lane;
    route->waits_ms = 0;
    lane->load += 1;
    yamux_tell(lane->session, CUV_STREAM_TAKES_LANE, route->stream->id, lane->id);
    return LANE;
}

static connection_choice stay_or_rebalance(const yamux_lanes *lanes, stream_lane_state *route) {
    CUV_ASSERT(route->lane != NULL);
    yamux_lane *best = route->lane->load > 1 ? least_loaded_lane(lanes) : NULL;
    return best && best->load + 1 < route->lane->load ? assign_to_lane(route, best) : LANE;
}

// Returns how many bytes of a burst one stream of a blind sender may put into the tunnel. Without small streams or a
// long queue, the path may be so fast that the receiver's windows are limit enough.
static uint32_t tunnel_share(const yamux_lanes *lanes, bool expects_small, bool is_bloated) {
    const cuv_path_survey *survey = lanes->survey;
    uint64_t queue_ms = expects_small ? survey->round_trip_ms / QUEUE_SHARE : QUEUE_MS;
    if (is_bloated) queue_ms = cuv_smaller(queue_ms, survey->round_trip_ms);
    uint64_t rate = expects_small ? path_rate_sustained(&survey->rate, cuv_now_ns()) : survey->rate.per_second;
    uint64_t share = rate * queue_ms / 1000 / lanes->busy_count;
    bool is_limited = expects_small || (is_bloated && lanes->busy_count == 1);
    if (!is_limited && share >= CW_YAMUX_INITIAL_WINDOW) return UINT32_MAX;
    return share > TUNNEL_START ? (uint32_t)cuv_smaller(share, INT32_MAX) : TUNNEL_START;
}

// The estimate may be too low if a new stream leaves the tunnel or waits.
static void ask_for_rate(yamux_lanes *lanes, const stream_lane_state *route) {
    bool is_new = route->began_ms + lanes->survey->round_trip_ms > session_now_ms(lanes->session);
    if (is_new && lanes->survey->rate.current.in_tunnel > 0) measure_soon(lanes);
}

static connection_choice allow_in_tunnel_up_to(yamux_lanes *lanes, stream_lane_state *route, uint32_t total) {
    if (route->moved < total) {
        route->allowance = total - route->moved;
        return TUNNEL_BY_ALLOWANCE;
    }
    ask_for_rate(lanes, route);
    return HOLD;
}

static uint64_t max_hold_ms(const yamux_lanes *lanes) { return HOLD_MS + 8ull * lanes->survey->round_trip_ms; }

// Chooses for a stream that has no lane, while other streams are sending too. `share`: see tunnel_share.
static connection_choice choose_under_contention(
    yamux_lanes *lanes, stream_lane_state *route, size_t pending, uint32_t share, uint64_t now) {
    // A blind sender sees no loss, so transfers that last get connections of their own.
    bool fits = lanes->survey->is_hidden && route->moved + pending <= share;
    if (fits && now - route->began_ms < max_hold_ms(lanes)) {
        route->waits_ms = 0;
        return TUNNEL;
    }

    // On a lane, data could overtake the stream's SYN.
    bool may_move = !(route->stream->state & YAMUX_UNACKED) || route->is_known;
    yamux_lane *best = least_loaded_lane(lanes);
    if (best && best->load == 0 && may_move) {
        ask_for_rate(lanes, route);
        return assign_to_lane(route, best);
    }

    bool is_long = route->moved + pending > CUV_LONG;
    if (!route->waits_ms && (is_long || now - route->began_ms >= SLOW_MS)) {
        route->waits_ms = now;
        yamux_tell(lanes->session, CUV_STREAM_WAITS_FOR_LANE, route->stream->id, route->moved);
        cuv_loop_soon(lanes->session->loop, &lanes->review);
    }
    if (!is_long) return TUNNEL;

    // Waits for more lanes. Otherwise all streams would join the first lane, and fill it before the others open.
    bool has_time = now - route->waits_ms < max_hold_ms(lanes);
    if (!has_time && !best) lanes->is_unavailable = true;   // the next streams do not wait again
    bool waits = has_time && (lanes_can_open_more(lanes) || (best && !may_move));
    if (!waits) return best && may_move ? assign_to_lane(route, best) : TUNNEL;
    return lanes->survey->is_hidden && !fits ? allow_in_tunnel_up_to(lanes, route, share) : TUNNEL;
}

// `pending`: bytes that the stream has to send. The stream must not be in a list of streams that can send.
static connection_choice choose_connection(yamux_stream *stream, size_t pending) {
    yamux_lanes *lanes = stream->session->lanes;
    stream_lane_state *route = stream->route;
    uint64_t now = session_now_ms(stream->session);
    bool is_short = stream->burst + pending <= CUV_SHORT;
    if (route) route->allowance = 0;

    // A short write stays on the lane while the stream has unacknowledged bytes there. It would not be delivered sooner
    // through the tunnel, because the receiver restores the order.
    if (route && route->lane && (!is_short || route->unacked)) return stay_or_rebalance(lanes, route);
    if (route) lane_unassign_stream(route);
    if (is_short) return TUNNEL;

    if (!would_lanes_help(lanes, now)) return TUNNEL;
    route = stream_get_or_create_lane_state(stream);
    if (!route) return TUNNEL;

    mark_busy(lanes, route, now);
    bool expects_small = expects_small_streams(lanes, stream, now);
    bool is_bloated = cuv_path_is_bloated(stream->session->path, now);
    uint32_t share = tunnel_share(lanes, expects_small, is_bloated);
    if (lanes->busy_count > 1 || expects_small || is_bloated)
        return choose_under_contention(lanes, route, pending, share, now);
    route->waits_ms = 0;

    // Transfers often begin together, so a stream that is alone now may not be in a moment. For its first round trip,
    // it sends only its share.
    bool is_new = lanes->survey->is_hidden && now - route->began_ms < lanes->survey->round_trip_ms;
    if (!is_new || route->moved + pending <= share || !lanes_can_open_more(lanes)) return TUNNEL;
    return allow_in_tunnel_up_to(lanes, route, share > CUV_LONG ? share : CUV_LONG);
}

bool lane_must_queue_write(yamux_stream *stream, size_t count) {
    cuv_yamux *session = stream->session;
    if (!session->lanes) {
        if (stream->burst + count <= CUV_SHORT || !cuv_path_is_far(session->path)) return false;
        if (!lanes_get_or_create(session)) return false;
    }
    if (is_small_message(session->lanes, stream, count, session_now_ms(session)))
        lanes_record_small_stream(session->lanes, stream->id);
    if (stream->queue.count > 0 || (stream->state & YAMUX_WAITING)) return true;
    return choose_connection(stream, count) != TUNNEL;
}

bool lane_schedule_stream(yamux_stream *stream) {
    yamux_lanes *lanes = stream->session->lanes;
    if (stream->turn.next) return true;
    connection_choice choice = choose_connection(stream, stream->queue.count);
    if (choice == HOLD) cuv_list_add(&lanes->held, &stream->turn);
    if (choice != LANE) return choice == HOLD;
    cuv_list_add(&stream->route->lane->ready, &stream->turn);
    cuv_loop_flush(stream->session->loop, &lanes->flush);
    return true;
}
