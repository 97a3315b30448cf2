// SPDX-License-Identifier: MIT
// One timer for each session. It handles pings, deferred frames, half-closed streams and closed streams. The timer
// fires at the earliest of these times or before, and is then armed again for the next one. Loop thread only.
#include "yamux_lanes.h"

enum {
    MEASURE_NS = 1000000000,   // minimum time between two measurements
    STOOD_STILL_MS = 1000,     // if the timer fires this late, our own process has stalled, not the peer
    LAST_LOOK_MS = 50,         // extra time before the session is lost, to read what has already arrived
    TIDY_MS = 30000,           // time between two tidy-ups
    QUIET_MS = 500,            // extra time for the answer to a ping before the peer counts as quiet
    PROGRESS_MS = 1000,        // a receiver writes at least this often, ...
    PROGRESS_BYTES = 4096,     // ... once it has received this much
};
// An idle session on a stream of another session sends no pings: those of the other session are enough.
static const uint64_t NEVER_MS = 1ull << 40;

void yamux_need_timer(cuv_yamux *session, uint64_t at_ms) {
    if (session->over || (session->timer_at_ms && session->timer_at_ms <= at_ms)) return;
    uint64_t now = cuv_loop_now_ms(session->loop);
    session->timer_at_ms = at_ms;
    cuv_timer_arm(session->timer, at_ms > now ? at_ms - now : 0);
}

// Reads how much the peer's system has acknowledged.
static bool read_acknowledged(cuv_yamux *session) {
    cuv_delivery delivery = cuv_stream_delivery(session->carrier);
    session->acknowledged = delivery.acknowledged;
    return delivery.is_pending;
}

size_t cuv_yamux_stuck_bytes(const cuv_yamux *session) {
    cuv_delivery delivery = cuv_stream_delivery(session->carrier);
    return delivery.retries > 0 ? delivery.unacknowledged : 0;
}

static void send_ping(cuv_yamux *session) {
    session->pinging = true;
    session->ping_id += 1;
    session->ping_sent_ns = cuv_now_ns();
    if (session->path->survey) path_rate_record_ping(&session->path->survey->rate, session->ping_sent_ns);
    yamux_put(session, CW_YAMUX_PING, CW_YAMUX_SYN, 0, session->ping_id);
}

static uint64_t ping_timeout(const cuv_yamux *session) {
    return (uint64_t)session->ping_timeout_ms + session->path->lag_ms;
}

// Sends a ping whose timeout makes the peer silent.
static void ping(cuv_yamux *session) {
    session->looked_once = false;
    session->asked_ms = cuv_loop_now_ms(session->loop);
    read_acknowledged(session);
    session->ping_expires_ms = session->asked_ms + ping_timeout(session);
    send_ping(session);
    yamux_need_timer(session, session->ping_expires_ms);
}

// Sends a ping without a timeout. The peer was just heard, or the session is new.
void yamux_ping_without_timeout(cuv_yamux *session) {
    session->asked_ms = 0;
    send_ping(session);
}

void yamux_confirm_go_away(cuv_yamux *session) {
    ping(session);
    session->go_away_ping = session->ping_id;
}

void yamux_measure(cuv_yamux *session) {
    if (!session->pinging && cuv_now_ns() - session->ping_sent_ns >= MEASURE_NS) yamux_ping_without_timeout(session);
}

// Behind an ingress or a proxy, the sender sees no acknowledgements of our system, and its pings wait behind its data.
// On a slow link, the next window update is many seconds away.
void yamux_show_progress(cuv_yamux *session, size_t received) {
    session->unanswered = (uint16_t)cuv_smaller(session->unanswered + received, PROGRESS_BYTES);
    if (session->unanswered < PROGRESS_BYTES || session->urgent || session->over) return;
    if ((uint32_t)cuv_loop_now_ms(session->loop) - session->wrote_ms < PROGRESS_MS) return;
    // Another ping would discard the measurement of the last one, which takes longest on just such links.
    if (session->pinging && session->sink) yamux_put(session, CW_YAMUX_WINDOW, 0, session->sink->id, 0);
    else yamux_ping_without_timeout(session);
}

static void measured(cuv_yamux *session) {
    session->pinging = false;
    session->owes_fin = false;
    if (session->asked_ms) session->was_used = session->is_new = false;

    cuv_path *path = session->path;
    cuv_path_learn(path, cuv_now_ns() - session->ping_sent_ns);
    uint64_t queued_ns = path->last_ns - cuv_smaller(path->shortest_ns, path->last_ns);
    if (path->survey) path_rate_record_answer(&path->survey->rate, session->ping_sent_ns, queued_ns);
}

// An answer can be late: other bytes kept the session alive meanwhile, and another ping was sent after the next idle
// time or after a GO_AWAY. The peer answers each ping once, in order.
static bool is_answer(const cuv_yamux *session, uint32_t opaque) {
    uint32_t ahead = opaque - session->ping_answered;
    return ahead > 0 && ahead <= session->ping_id - session->ping_answered;
}

static bool confirms_go_away(const cuv_yamux *session, uint32_t opaque) {
    return session->said_go_away && !session->go_away_read &&
           opaque - session->go_away_ping <= session->ping_id - session->go_away_ping;
}

void yamux_take_pong(cuv_yamux *session, uint32_t opaque) {
    if (!is_answer(session, opaque)) return yamux_oddity(session);
    session->ping_answered = opaque;
    if (session->pinging && opaque == session->ping_id) measured(session);
    if (!confirms_go_away(session, opaque)) return;
    session->go_away_read = true;
    yamux_tell_served(session);
}

static uint64_t progress_of(const yamux_stream *stream) {
    return stream->base.bytes_read + cuv_stream_progress(&stream->base);
}

static void watch(yamux_stream *stream, cuv_link *list, uint64_t timeout_ms) {
    cuv_yamux *session = stream->session;
    cuv_link_remove(&stream->deadline);
    stream->until_ms = cuv_loop_now_ms(session->loop) + timeout_ms;
    stream->moved = progress_of(stream);
    cuv_list_add(list, &stream->deadline);
    yamux_need_timer(session, stream->until_ms);
}

void yamux_watch_half(yamux_stream *stream) { watch(stream, &stream->session->half, YAMUX_HALF_CLOSED_MS); }

// If the loop is stopping, it does not wait for the peer.
void yamux_watch_lingering(yamux_stream *stream) {
    bool stopping = cuv_loop_is_stopping(stream->session->loop);
    watch(stream, &stream->session->lingering, stopping ? 0 : YAMUX_LINGER_MS);
}

static void end_half_closed(yamux_stream *stream) {
    if (stream->moved != progress_of(stream)) return yamux_watch_half(stream);
    cuv_link_remove(&stream->deadline);
    cuv_stream_time_out(&stream->base);
}

static void end_lingering(yamux_stream *stream) { yamux_reset(stream, 0); }

// Ends all streams in the list whose timeout has expired. The list is sorted by time. Returns when the next timeout
// expires, or UINT64_MAX.
static uint64_t expire(cuv_link *list, uint64_t now, void (*end)(yamux_stream *)) {
    while (!cuv_list_is_empty(list)) {
        yamux_stream *stream = CUV_CONTAINER(list->next, yamux_stream, deadline);
        if (stream->until_ms > now) return stream->until_ms;
        end(stream);
    }
    return UINT64_MAX;
}

static void quiet_moment(cuv_yamux *session, uint64_t now) {
    session->tidied_ms = now;
    session->oddities_before = session->oddities;
    yamux_table_shrink(&session->table);
}

// Returns when the peer was last heard on the connection. A session on a stream may hear nothing for hours, or wait
// behind the data of other streams.
static uint64_t heard_at(const cuv_yamux *session) {
    const cuv_yamux *below = session->below;
    return below && below->heard_ms > session->heard_ms ? below->heard_ms : session->heard_ms;
}

uint64_t cuv_yamux_unanswered_ms(const cuv_yamux *session) {
    uint64_t now = cuv_loop_now_ms(session->loop);
    uint64_t unheard_ms = now - heard_at(session);
    return (uint32_t)now - session->wrote_ms < unheard_ms ? unheard_ms : 0;
}

// Returns whether nothing was received since the last ping. Every byte shows that the peer is alive, even its own ping,
// so the answer to our ping is not required.
static bool is_in_doubt(const cuv_yamux *session) { return session->pinging && heard_at(session) <= session->asked_ms; }

// A ping that is already waiting for its answer keeps its timeout.
void yamux_ping_with_timeout(cuv_yamux *session) {
    if (is_in_doubt(session)) send_ping(session);
    else ping(session);
}

// Streams that carry a session do not count: that session sends its own pings while it has streams.
static uint64_t interval(const cuv_yamux *session) {
    if (session->alive > session->carried || session->probing) return session->ping_interval_ms;
    // The next stream often follows soon. If the path fails just then, only the client can resume the session.
    if (session->was_used || session->is_new) return session->ping_interval_ms;
    // If only our direction fails, the node resets the streams. The session then looks idle, but needs a replacement.
    if (session->client && cuv_yamux_stuck_bytes(session) > 0) return session->ping_interval_ms;
    return session->below ? NEVER_MS : session->idle_interval_ms;
}

static uint64_t lost_at(const cuv_yamux *session) {
    uint64_t heard_ms = heard_at(session);
    uint64_t at = (session->progress_ms > heard_ms ? session->progress_ms : heard_ms) + session->lost_timeout_ms;
    return session->is_cut ? cuv_smaller(at, yamux_cut_deadline(session)) : at;
}

// Returns when the next ping is due, when the last one times out, or when the session of a silent peer is lost.
static uint64_t next_look(const cuv_yamux *session) {
    if (session->silent) return lost_at(session);
    return is_in_doubt(session) ? session->ping_expires_ms : heard_at(session) + interval(session);
}

static void probe(cuv_yamux *session) {
    if (session->probing) return;
    session->probing = true;
    if (!is_in_doubt(session)) ping(session);
}

bool yamux_check_quiet(cuv_yamux *session) {
    uint64_t due = heard_at(session) + session->ping_interval_ms;
    bool quiet = session->lost_timeout_ms && cuv_loop_now_ms(session->loop) > due + QUIET_MS;
    if (quiet) probe(session);
    yamux_need_timer(session, due);
    return quiet;
}

bool cuv_yamux_awaits_answer(cuv_yamux *session) {
    if (session->over || session->silent) return false;
    if (yamux_check_quiet(session)) return true;
    if (!yamux_is_unwatched(session)) return false;
    probe(session);
    return true;
}

void cuv_yamux_measure(cuv_yamux *session) {
    if (!session->over && !session->silent) yamux_measure(session);
}

void cuv_yamux_check_peer(cuv_yamux *session) {
    if (!session->over && !session->silent && !is_in_doubt(session)) ping(session);
}

// Callbacks of the user cannot free a stream in between.
void yamux_each_carried(cuv_yamux *session, void (*visit)(cuv_yamux *)) {
    if (!session->carried) return;
    for (cuv_link *at = session->streams.next; at != &session->streams; at = at->next) {
        cuv_yamux *carried = yamux_carried(&CUV_CONTAINER(at, yamux_stream, all)->base);
        if (carried && !carried->over) visit(carried);
    }
}

void yamux_heard(cuv_yamux *session) {
    session->heard_ms = cuv_loop_now_ms(session->loop);
    bool was_silent = session->silent;
    if (!session->probing && !was_silent) return;
    session->probing = session->silent = false;
    yamux_record_use(session);
    cuv_loop_flush(session->loop, &session->flush);
    yamux_need_timer(session, session->heard_ms + session->ping_interval_ms);
    if (session->events->on_silence) session->events->on_silence(session->ctx, session, false);
    if (was_silent) yamux_each_carried(session, yamux_heard);
}

// A thin uplink can take a minute to send what is queued before the ping. The peer is alive as long as its system
// acknowledges these bytes.
static bool is_sending(cuv_yamux *session) {
    uint64_t before = session->acknowledged;
    bool pending = read_acknowledged(session);
    return pending && session->acknowledged > before;
}

static void fall_silent(cuv_yamux *session);

// Sessions on the same connection are silent together.
void yamux_share_silence(cuv_yamux *session) {
    if (session->silent || !session->lost_timeout_ms) return;
    read_acknowledged(session);
    fall_silent(session);
    yamux_need_timer(session, lost_at(session));
}

static void fall_silent(cuv_yamux *session) {
    session->silent = true;
    session->probing = false;
    yamux_refuse_unsent(session);
    if (session->events->on_silence) session->events->on_silence(session->ctx, session, true);
    yamux_each_carried(session, yamux_share_silence);
    if (session->below) yamux_share_silence(session->below);
}

static void judge(cuv_yamux *session, uint64_t now) {
    if (is_sending(session)) {
        session->progress_ms = now;
        if (session->silent) yamux_heard(session);
        session->ping_expires_ms = now + ping_timeout(session);
        return;
    }
    if (!session->looked_once && !session->is_cut) {
        // If our own process has stalled, the answer is already waiting in the socket. The timeout is extended only
        // once: on a machine that is always late, the session would otherwise never end.
        bool stood_still = now - session->ping_expires_ms >= STOOD_STILL_MS;
        session->looked_once = true;
        session->ping_expires_ms = now + (stood_still ? STOOD_STILL_MS : LAST_LOOK_MS);
        return;
    }
    if (!session->silent && lost_at(session) > now + QUIET_MS) {
        fall_silent(session);
        return;
    }
    cuv_stream *carrier = session->carrier;
    yamux_lose(session, session->is_cut ? session->status : CUV_E_TIMEOUT);
    cuv_stream_abort(carrier);
}

static void keep_alive(cuv_yamux *session, uint64_t now) {
    if (session->over) return;
    if (now - session->tidied_ms >= TIDY_MS) quiet_moment(session, now);
    if (now < next_look(session)) return;
    if (session->silent || is_in_doubt(session)) judge(session, now);
    else ping(session);
}

void yamux_on_timer(void *ctx) {
    cuv_yamux *session = ctx;
    uint64_t now = cuv_loop_now_ms(session->loop);
    session->timer_at_ms = 0;
    uint64_t next =
        cuv_smaller(expire(&session->half, now, end_half_closed), expire(&session->lingering, now, end_lingering));
    if (session->lazy_at_ms && session->lazy_at_ms <= now) yamux_leave_soon(session);
    else if (session->lazy_at_ms) next = cuv_smaller(next, session->lazy_at_ms);
    if (!session->over && !cuv_list_is_empty(&session->waiting)) cuv_loop_flush(session->loop, &session->flush);
    keep_alive(session, now);
    if (!session->over) yamux_need_timer(session, cuv_smaller(next, next_look(session)));
}
