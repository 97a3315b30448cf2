// SPDX-License-Identifier: MIT
// The set of lanes of a session: adds lanes, requests more, and runs their timer. Only the client (the agent) dials, so
// a server sends it the number of lanes that it wants. Loop thread only.
#include "yamux_lanes.h"

enum {
    SLOW_TICK_MS = 1000,
    BUSY_MS = 100,          // a stream that has sent everything counts as busy for this time
    WANT_MS = 1000,         // a server repeats its WANT note after this time; the note is valid for twice as long
    SUBSTITUTE_MS = 10000,  // for this long after the tunnel's last bytes, traffic on lanes proves the peer alive
};

#define EACH_LANE(lane, lanes) \
    for (yamux_lane *lane = CUV_CONTAINER((lanes)->all.next, yamux_lane, link); &lane->link != &(lanes)->all; \
         lane = CUV_CONTAINER(lane->link.next, yamux_lane, link))

// Returns whether the session has ended or the server has sent GO_AWAY. No more lanes are requested then.
static bool is_shutting_down(const cuv_yamux *session) {
    return session->over || (session->config.client ? session->no_more_opens : session->leaving != YAMUX_STAYS);
}

bool lanes_can_open_more(const yamux_lanes *lanes) {
    if (lanes->is_unavailable || is_shutting_down(lanes->session)) return false;
    if (lanes->open_count < lanes->session->config.max_lanes) return true;
    EACH_LANE(lane, lanes) if (lane->carrier && !lane->id) return true;
    return false;
}

// Counts traffic on a lane as a sign of life of the session. On a congested link, the tunnel's pings compete with all
// lanes, and can be late.
void lanes_record_activity(yamux_lanes *lanes) {
    cuv_yamux *session = lanes->session;
    uint64_t now = session_now_ms(session);
    if (now - session->life.heard_ms > SUBSTITUTE_MS) return;
    for (; session && !yamux_is_silent(session) && !session->probing; session = session->below)
        cuv_liveness_vouched(&session->life, now);
}

// The number of lanes.

// Returns how many lanes this end needs: 0 if no stream lacks one. Otherwise one for each busy stream, a spare if there
// are several, and a replacement for each unused lane that is retired or stalled.
static uint32_t count_needed_lanes(const yamux_lanes *lanes) {
    bool is_needed = false;
    for (cuv_link *at = lanes->busy.next; at != &lanes->busy && !is_needed; at = at->next)
        is_needed = stream_needs_own_lane(CUV_CONTAINER(at, stream_lane_state, busy));
    if (!is_needed) return 0;
    uint32_t need = lanes->busy_count + (lanes->busy_count > 1);
    EACH_LANE(lane, lanes) need += lane->carrier && lane->load == 0 && (lane->fin_sent || lane_is_stalled(lane));
    return need;
}

// Runs callbacks of the user.
static void request_lanes(yamux_lanes *lanes, uint64_t now) {
    cuv_yamux *session = lanes->session;
    if (is_shutting_down(session)) return;

    uint32_t need = count_needed_lanes(lanes);
    if (now - lanes->wanted_ms >= (session->config.client ? 2 : 1) * WANT_MS) lanes->wanted = 0;
    if (session->config.client && lanes->wanted > need) need = lanes->wanted;
    need = (uint32_t)cuv_smaller(need, session->config.max_lanes);
    if (need <= lanes->open_count) return;

    if (session->config.client) {
        lanes_start_ticking(lanes);
        if (session->events->on_lanes_missing && cuv_lanes_have_room(session))
            session->events->on_lanes_missing(session->ctx, session, need - lanes->open_count);
    } else if (need > lanes->wanted) {
        lanes->wanted = need;
        lanes->wanted_ms = now;
        yamux_put(session, CW_YAMUX_LANE_NOTE, CW_LANE_WANT, 0, need);
    }
}

// Marks streams that have stopped sending as idle. A stream may use a lane only after its SYN has arrived. So for a
// waiting stream without an ACK, this sends the first OFFSET, which the peer confirms with KNOWN even while it delays
// the ACK.
static void update_busy_streams(yamux_lanes *lanes, uint64_t now) {
    for (cuv_link *at = lanes->busy.next, *next; !lanes->session->over && at != &lanes->busy; at = next) {
        next = at->next;
        stream_lane_state *route = CUV_CONTAINER(at, stream_lane_state, busy);
        const yamux_stream *stream = route->stream;
        if (!stream->turn.next && !route->unacked && now - route->active_ms > BUSY_MS) lane_mark_stream_idle(route);
        else if (route->waits_ms && (stream->state & YAMUX_UNACKED)) lane_send_first_offset(route);
    }
}

static void requeue_waiting_streams(yamux_lanes *lanes) {
    cuv_link *last = lanes->held.previous;
    for (bool is_done = cuv_list_is_empty(&lanes->held); !is_done;) {
        cuv_link *first = lanes->held.next;
        is_done = first == last;
        cuv_link_remove(first);
        yamux_enlist(CUV_CONTAINER(first, yamux_stream, turn));
    }
}

// Runs callbacks of the user.
static void rebalance_lanes(cuv_hook *hook) {
    yamux_lanes *lanes = CUV_CONTAINER(hook, yamux_lanes, review);
    uint64_t now = session_now_ms(lanes->session);
    requeue_waiting_streams(lanes);
    update_busy_streams(lanes, now);
    request_lanes(lanes, now);

    cuv_yamux *session = lanes->session;
    bool can_measure = lanes->needs_rate && !session->over && !yamux_is_pinging(session) && !yamux_is_silent(session);
    if (can_measure && lanes->survey->rate.current.in_tunnel > 0) yamux_ping_without_timeout(session);
    lanes->needs_rate = false;
}

static void send_on_all_lanes(cuv_hook *hook) {
    yamux_lanes *lanes = CUV_CONTAINER(hook, yamux_lanes, flush);
    EACH_LANE(lane, lanes) lane_send_queued_data(lane);
}

// Time.

void lanes_start_ticking(yamux_lanes *lanes) {
    if (lanes->is_ticking || !lanes->timer) return;
    lanes->is_ticking = true;
    cuv_timer_arm(lanes->timer, LANE_TICK_MS);
}

static void on_tick(void *ctx) {
    yamux_lanes *lanes = ctx;
    cuv_yamux *session = lanes->session;
    uint64_t now = session_now_ms(session);
    bool is_active = false;
    lanes->is_ticking = false;

    for (cuv_link *at = lanes->all.next, *next; at != &lanes->all; at = next) {
        next = at->next;
        yamux_lane *lane = CUV_CONTAINER(at, yamux_lane, link);
        is_active |= lane_tick(lane);
        if (lane->is_settled && !lane->resend.next) lane_free(lane);
    }

    rebalance_lanes(&lanes->review);
    // Keeps measuring the round trip: the tunnel may be idle while the lanes are busy, and one late pong must not make
    // a near peer look far for long.
    if (is_active || lanes->busy_count > 0) cuv_yamux_measure(session);
    if (session->over) return;

    if (is_active || lanes->busy_count > 0) lanes_start_ticking(lanes);
    if (lanes->is_ticking) return;
    if (lanes->count == 0 && now - lanes->used_ms >= LANE_IDLE_MS) lanes_free(lanes);
    else cuv_timer_arm(lanes->timer, SLOW_TICK_MS);
}

// The life cycle.

yamux_lanes *lanes_get_or_create(cuv_yamux *session) {
    if (session->lanes) return session->lanes;
    if (!cuv_path_start_survey(session->path, session->loop)) return NULL;

    yamux_lanes *lanes = cuv_object_take(session->loop, sizeof *lanes);
    if (!lanes) return NULL;
    lanes->timer = cuv_timer_new(session->loop, on_tick, lanes);
    if (!lanes->timer) {
        cuv_object_give(session->loop, lanes, sizeof *lanes);
        return NULL;
    }

    lanes->session = session;
    lanes->survey = session->path->survey;
    lanes->flush.run = send_on_all_lanes;
    lanes->review.run = rebalance_lanes;
    lanes->used_ms = session_now_ms(session);
    cuv_list_init(&lanes->all);
    cuv_list_init(&lanes->busy);
    cuv_list_init(&lanes->held);
    cuv_list_init(&lanes->resends);

    lanes_start_ticking(lanes);
    session->lanes = lanes;
    return lanes;
}

void lanes_abort_all(yamux_lanes *lanes) {
    EACH_LANE(lane, lanes) lane_drop_carrier(lane, 0);
    cuv_timer_free(&lanes->timer);
}

void lanes_free(yamux_lanes *lanes) {
    cuv_yamux *session = lanes->session;
    while (lanes->count > 0) lane_free(CUV_CONTAINER(lanes->all.next, yamux_lane, link));
    cuv_hook_cancel(&lanes->flush);
    cuv_hook_cancel(&lanes->review);
    cuv_timer_free(&lanes->timer);
    cuv_object_give(session->loop, lanes, sizeof *lanes);
    session->lanes = NULL;
}

// Lane control frames (notes).

static void handle_lane_closed_frame(cuv_yamux *session, const cw_yamux_header *note) {
    if (session->lanes) {
        EACH_LANE(lane, session->lanes)
            if (lane->id == note->stream && !lane->is_settled) return lane_handle_closed_frame(lane, note);
    }
    if (note->flags != CW_LANE_CLOSED) return;
    // CLOSED has arrived before that lane's HELLO. The peer will resend all the lane's data in the tunnel, so the id is
    // remembered in order to reject the lane when its HELLO arrives.
    if (session->lanes) {
        EACH_LANE(lane, session->lanes) lane->closed_ids |= 1ull << (note->stream % 64);
    }
    yamux_put(session, CW_YAMUX_LANE_NOTE, CW_LANE_CLOSED_ACK, note->stream, 0);
}

void lanes_handle_control_frame(cuv_yamux *session, const cw_yamux_header *note) {
    if (note->flags == CW_LANE_CLOSED || note->flags == CW_LANE_CLOSED_ACK)
        return handle_lane_closed_frame(session, note);
    if (session->config.client != (note->flags == CW_LANE_WANT)) return yamux_protocol_error(session);

    yamux_lanes *lanes = session->config.client ? lanes_get_or_create(session) : session->lanes;
    if (!lanes) return;

    // The client clears the flag on each WANT, so that it sends UNAVAILABLE again if it still cannot dial.
    lanes->is_unavailable = !session->config.client;
    if (session->config.client) {
        lanes->wanted = note->length;
        lanes->used_ms = session_now_ms(session);
        lanes->wanted_ms = lanes->used_ms;
    }
    cuv_loop_soon(session->loop, &lanes->review);
}

// The public functions (cuv_lanes.h).

bool cuv_lanes_have_room(const cuv_yamux *session) {
    const yamux_lanes *lanes = session->lanes;
    if (session->over || !session->config.max_lanes) return false;
    // Closed lanes stay until the peer has reported what arrived.
    return !lanes || (lanes->open_count < session->config.max_lanes && lanes->count < 4u * session->config.max_lanes);
}

bool cuv_lanes_add(cuv_yamux *session, cuv_stream *carrier) {
    yamux_lanes *lanes = cuv_lanes_have_room(session) ? lanes_get_or_create(session) : NULL;
    if (!lanes) return false;
    // An id is reused only after 65,535 others, so no note about it is still in flight.
    if (session->config.client) session->last_lane = (uint16_t)(session->last_lane % UINT16_MAX + 1);
    if (!lane_new(lanes, carrier, session->last_lane)) return false;
    if (!session->config.client || session->over) return true;
    lanes->is_unavailable = false;
    cuv_loop_soon(session->loop, &lanes->review);
    return true;
}

void cuv_lanes_report_unavailable(cuv_yamux *session) {
    yamux_lanes *lanes = session->lanes;
    if (!lanes || !session->config.client || session->over || lanes->is_unavailable) return;
    lanes->is_unavailable = true;
    yamux_put(session, CW_YAMUX_LANE_NOTE, CW_LANE_UNAVAILABLE, 0, 0);
}

void cuv_lanes_retire(cuv_yamux *session) {
    if (!session->lanes) return;
    EACH_LANE(lane, session->lanes) lane_retire(lane);
}
