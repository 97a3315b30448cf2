// SPDX-License-Identifier: MIT
// The lanes of a session together: adds them, asks for more, and runs their timer. Only the client dials, so a server
// sends it the number that it wants. Loop thread only.
#include "yamux_lanes.h"

enum {
    SLOW_TICK_MS = 1000,
    BUSY_MS = 100,          // a stream that has sent everything counts as busy for this time
    WANT_MS = 1000,         // a server repeats its wish after this time; it is valid for twice as long
    SUBSTITUTE_MS = 10000,  // for so long, bytes on lanes show that the peer is alive, in place of the tunnel's
};

#define EACH_LANE(lane, lanes) \
    for (yamux_lane *lane = CUV_CONTAINER((lanes)->all.next, yamux_lane, link); &lane->link != &(lanes)->all; \
         lane = CUV_CONTAINER(lane->link.next, yamux_lane, link))

static void put_note(cuv_yamux *session, uint16_t kind, uint32_t id, uint32_t value) {
    yamux_put(session, CW_YAMUX_LANE_NOTE, kind, id, value);
}

// A server that has sent GO_AWAY may be stopping.
static bool is_leaving(const cuv_yamux *session) {
    return session->over || (session->client ? session->no_more_opens : session->said_go_away);
}

bool lanes_are_expected(const yamux_lanes *lanes) {
    if (lanes->is_unavailable || is_leaving(lanes->session)) return false;
    if (lanes->open_count < lanes->session->max_lanes) return true;
    EACH_LANE(lane, lanes) if (lane->carrier && !lane->id) return true;
    return false;
}

// On a full link, the tunnel's pings compete with all lanes, and can be late.
void lanes_heard(yamux_lanes *lanes) {
    cuv_yamux *session = lanes->session;
    uint64_t now = lane_now(session);
    if (session->heard_ms != lanes->lane_heard_ms) lanes->tunnel_heard_ms = session->heard_ms;
    if (session->silent || session->probing || now - lanes->tunnel_heard_ms > SUBSTITUTE_MS) return;
    session->heard_ms = lanes->lane_heard_ms = now;
    cuv_yamux *below = session->below;
    if (below && !below->silent && !below->probing) below->heard_ms = now;
}

// How many lanes.

// One for each busy stream, if any of them lacks one. Where there are several, the next one should find a free lane.
static uint32_t own_need(const yamux_lanes *lanes) {
    bool is_needed = false;
    for (cuv_link *at = lanes->busy.next; at != &lanes->busy && !is_needed; at = at->next)
        is_needed = lane_is_needed(CUV_CONTAINER(at, lane_route, busy));
    if (!is_needed) return 0;
    uint32_t need = lanes->busy_count + (lanes->busy_count > 1);
    EACH_LANE(lane, lanes) need += lane->carrier && lane->load == 0 && (lane->fin_sent || lane_is_stalled(lane));
    return need;
}

// Runs callbacks of the user.
static void ask_for_lanes(yamux_lanes *lanes, uint64_t now) {
    cuv_yamux *session = lanes->session;
    if (is_leaving(session)) return;
    uint32_t need = own_need(lanes);
    if (now - lanes->wanted_ms >= (session->client ? 2 : 1) * WANT_MS) lanes->wanted = 0;
    if (session->client && lanes->wanted > need) need = lanes->wanted;
    need = (uint32_t)cuv_smaller(need, session->max_lanes);
    if (need <= lanes->open_count) return;
    if (session->client) {
        lanes_wake(lanes);
        if (session->events->on_lanes_missing && cuv_lanes_have_room(session))
            session->events->on_lanes_missing(session->ctx, session, need - lanes->open_count);
    } else if (need > lanes->wanted) {
        lanes->wanted = need;
        lanes->wanted_ms = now;
        put_note(session, CW_LANE_WANT, 0, need);
    }
}

// Updates the busy streams. The peer's answer to an origin shows that it knows the stream, even if it holds the ACK.
static void review_routes(yamux_lanes *lanes, uint64_t now) {
    for (cuv_link *at = lanes->busy.next, *next; !lanes->session->over && at != &lanes->busy; at = next) {
        next = at->next;
        lane_route *route = CUV_CONTAINER(at, lane_route, busy);
        const yamux_stream *stream = route->stream;
        if (!stream->turn.next && !route->unacked && now - route->active_ms > BUSY_MS) lane_rest(route);
        else if (route->waits_ms && (stream->state & YAMUX_UNACKED)) lane_set_origin(route);
    }
}

static void release_held(yamux_lanes *lanes) {
    cuv_link *last = lanes->held.previous;
    for (bool is_done = cuv_list_is_empty(&lanes->held); !is_done;) {
        cuv_link *first = lanes->held.next;
        is_done = first == last;
        cuv_link_remove(first);
        yamux_enlist(CUV_CONTAINER(first, yamux_stream, turn));
    }
}

// Runs callbacks of the user.
static void review(cuv_hook *hook) {
    yamux_lanes *lanes = CUV_CONTAINER(hook, yamux_lanes, review);
    uint64_t now = lane_now(lanes->session);
    release_held(lanes);
    review_routes(lanes, now);
    ask_for_lanes(lanes, now);
}

static void flush(cuv_hook *hook) {
    yamux_lanes *lanes = CUV_CONTAINER(hook, yamux_lanes, flush);
    EACH_LANE(lane, lanes) lane_pump(lane);
}

// Time.

void lanes_wake(yamux_lanes *lanes) {
    if (lanes->is_ticking || !lanes->timer) return;
    lanes->is_ticking = true;
    cuv_timer_arm(lanes->timer, LANE_TICK_MS);
}

static void tick(void *ctx) {
    yamux_lanes *lanes = ctx;
    cuv_yamux *session = lanes->session;
    uint64_t now = lane_now(session);
    bool is_active = false;
    lanes->is_ticking = false;
    for (cuv_link *at = lanes->all.next, *next; at != &lanes->all; at = next) {
        next = at->next;
        yamux_lane *lane = CUV_CONTAINER(at, yamux_lane, link);
        is_active |= lane_tick(lane);
        if (lane->is_settled && !lane->resend.next) lane_free(lane);
    }
    review(&lanes->review);
    // The tunnel may carry nothing else. And one late answer must not make a near peer look far for long.
    if (is_active || lanes->busy_count > 0) cuv_yamux_measure(session);
    if (session->over) return;
    if (is_active || lanes->busy_count > 0) lanes_wake(lanes);
    if (lanes->is_ticking) return;
    if (lanes->count == 0 && now - lanes->used_ms >= LANE_IDLE_MS) lanes_free(lanes);
    else cuv_timer_arm(lanes->timer, SLOW_TICK_MS);
}

// The life cycle.

yamux_lanes *lanes_of(cuv_yamux *session) {
    if (session->lanes) return session->lanes;
    yamux_lanes *lanes = cuv_object_take(session->loop, sizeof *lanes);
    if (!lanes) return NULL;
    lanes->timer = cuv_timer_new(session->loop, tick, lanes);
    if (!lanes->timer) {
        cuv_object_give(session->loop, lanes, sizeof *lanes);
        return NULL;
    }
    lanes->session = session;
    lanes->flush.run = flush;
    lanes->review.run = review;
    lanes->round_trip_ms = UINT32_MAX;
    lanes->used_ms = lane_now(session);
    cuv_list_init(&lanes->all);
    cuv_list_init(&lanes->busy);
    cuv_list_init(&lanes->held);
    cuv_list_init(&lanes->resends);
    lanes_wake(lanes);
    return session->lanes = lanes;
}

void lanes_lose(yamux_lanes *lanes) {
    EACH_LANE(lane, lanes) lane_drop_carrier(lane, 0);
    cuv_timer_free(lanes->timer);
    lanes->timer = NULL;
}

void lanes_free(yamux_lanes *lanes) {
    cuv_yamux *session = lanes->session;
    while (lanes->count > 0) lane_free(CUV_CONTAINER(lanes->all.next, yamux_lane, link));
    cuv_hook_cancel(&lanes->flush);
    cuv_hook_cancel(&lanes->review);
    cuv_timer_free(lanes->timer);
    cuv_object_give(session->loop, lanes, sizeof *lanes);
    session->lanes = NULL;
}

// Notes.

static void take_closed(cuv_yamux *session, const cw_yamux_header *note) {
    if (session->lanes) {
        EACH_LANE(lane, session->lanes)
            if (lane->id == note->stream && !lane->is_settled) return lane_take_closed(lane, note);
    }
    if (note->flags != CW_LANE_CLOSED) return;
    // The note has overtaken the lane's HELLO. All its data will be resent, so it must not arrive on the lane too.
    if (session->lanes) {
        EACH_LANE(lane, session->lanes) lane->closed_ids |= 1ull << (note->stream % 64);
    }
    put_note(session, CW_LANE_CLOSED_ACK, note->stream, 0);
}

void lanes_take_note(cuv_yamux *session, const cw_yamux_header *note) {
    if (note->flags == CW_LANE_CLOSED || note->flags == CW_LANE_CLOSED_ACK) return take_closed(session, note);
    if (session->client != (note->flags == CW_LANE_WANT)) return yamux_break_rules(session);
    yamux_lanes *lanes = session->client ? lanes_of(session) : session->lanes;
    if (!lanes) return;
    // A client that still cannot dial answers each wish again.
    lanes->is_unavailable = !session->client;
    if (session->client) {
        lanes->wanted = note->length;
        lanes->wanted_ms = lanes->used_ms = lane_now(session);
    }
    cuv_loop_soon(session->loop, &lanes->review);
}

// For users.

bool cuv_lanes_have_room(const cuv_yamux *session) {
    const yamux_lanes *lanes = session->lanes;
    if (session->over || !session->max_lanes) return false;
    // Closed lanes stay until the peer has reported what arrived.
    return !lanes || (lanes->open_count < session->max_lanes && lanes->count < 4u * session->max_lanes);
}

bool cuv_lanes_add(cuv_yamux *session, cuv_stream *carrier) {
    yamux_lanes *lanes = cuv_lanes_have_room(session) ? lanes_of(session) : NULL;
    if (!lanes) return false;
    // An id comes again only after 65,535 others, when no note about it is under way.
    if (session->client) session->last_lane = (uint16_t)(session->last_lane % UINT16_MAX + 1);
    if (!lane_new(lanes, carrier, session->last_lane)) return false;
    if (!session->client || session->over) return true;
    lanes->is_unavailable = false;
    cuv_loop_soon(session->loop, &lanes->review);
    return true;
}

void cuv_lanes_unavailable(cuv_yamux *session) {
    yamux_lanes *lanes = session->lanes;
    if (!lanes || !session->client || session->over || lanes->is_unavailable) return;
    lanes->is_unavailable = true;
    put_note(session, CW_LANE_UNAVAILABLE, 0, 0);
}

void cuv_lanes_retire(cuv_yamux *session) {
    if (!session->lanes) return;
    EACH_LANE(lane, session->lanes) lane_retire(lane);
}
