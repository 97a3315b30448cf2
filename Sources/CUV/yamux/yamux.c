// SPDX-License-Identifier: MIT
// The life cycle of a yamux session. It owns its carrier from cuv_yamux_new until the carrier's on_closed. When the
// carrier and all streams are gone, the session gets its own on_closed and is freed. Loop thread only.
#include "cuv_yamux.h"

#include "cuv_handshake.h"
#include "resume/resume_session.h"
#include "yamux_lanes.h"

enum { DEFAULT_STREAMS = 65536, DEFAULT_UNACKNOWLEDGED = 256 };
// A stream's receive window, and how much all windows of a session together can grow. All sessions of the process share
// 512 MiB; a session can take at most a quarter of what the others leave.
enum { MAX_WINDOW = 16 << 20, MAX_GROWTH = 64 << 20 };

static void carrier_ended(void *ctx, cuv_stream *carrier) {
    yamux_lose(ctx, 0);
    cuv_stream_close(carrier);
}

static void carrier_broken(void *ctx, cuv_stream *carrier, int error) {
    (void)carrier;
    yamux_lose(ctx, error);
}

static void carrier_drained(void *ctx, cuv_stream *carrier) {
    (void)carrier;
    cuv_yamux *session = ctx;
    if (session->over || !yamux_has_room(session)) return;
    session->congested = false;
    yamux_pump(session);
}

// A session that can only receive is useless, so it ends.
static void carrier_write_broke(void *ctx, cuv_stream *carrier, int error) {
    yamux_lose(ctx, error);
    cuv_stream_abort(carrier);
}

static void carrier_closed(void *ctx, cuv_stream *carrier, int status) {
    (void)carrier;
    cuv_yamux *session = ctx;
    yamux_lose(session, status);
    if (session->below) session->below->carried -= 1;
    session->below = NULL;
    session->growth.path = session->path = &session->own_path;
    session->carrier = NULL;
    yamux_finish_when_empty(session);
}

static const cuv_reader carrier_reader = {
    .on_read = yamux_on_read, .on_end = carrier_ended, .on_broken = carrier_broken};
static const cuv_writer carrier_writer = {.on_drain = carrier_drained, .on_broken = carrier_write_broke};
static const resume_session_callbacks carrier_owner = {
    .base = {.on_closed = carrier_closed}, .on_cut = yamux_carrier_was_cut, .on_discard = yamux_take_discard};

cuv_yamux *yamux_carried(const cuv_stream *stream) {
    return stream->owner == &carrier_owner.base ? stream->owner_ctx : NULL;
}

static void finish(cuv_hook *hook) {
    cuv_yamux *session = CUV_CONTAINER(hook, cuv_yamux, finish);
    CUV_ASSERT(session->over && session->alive == 0 && session->growth.taken == 0 && session->loans.lent == 0);
    if (session->lanes) lanes_free(session->lanes);
    cuv_path_end(&session->own_path, session->loop);
    session->events->on_closed(session->ctx, session, session->status);
    cuv_loop_tally(session->loop)->sessions -= 1;
    cuv_object_give(session->loop, session, sizeof *session);
}

static uint32_t or_default(uint32_t value, uint32_t standard) { return value ? value : standard; }

static void configure(cuv_yamux *session, cuv_yamux_config config) {
    CUV_ASSERT(config.ping_interval_ms > 0 && config.ping_timeout_ms > 0);
    CUV_ASSERT(!config.resumes || (config.watched_ms > 0 && config.cut_timeout_ms > 0));
    config.max_streams = or_default(config.max_streams, DEFAULT_STREAMS);
    config.max_unacknowledged = or_default(config.max_unacknowledged, DEFAULT_UNACKNOWLEDGED);
    config.idle_ping_interval_ms = or_default(config.idle_ping_interval_ms, config.ping_interval_ms);
    config.max_lanes = (uint8_t)cuv_smaller(config.max_lanes, CUV_LANES_MAX);
    config.resumes &= config.lost_timeout_ms > 0;
    session->config = config;

    session->next_id = config.client ? 1 : 2;
    session->own_path = CUV_NEW_PATH;
    session->path = &session->own_path;
    cuv_loans *loans = config.lends_no_windows ? NULL : &session->loans;
    session->growth = cuv_growth_new(session->path, loans, MAX_WINDOW, MAX_GROWTH);
}

static void prepare(cuv_yamux *session) {
    cuv_link *lists[] = {&session->due,     &session->fresh, &session->ready,    &session->waiting,
                         &session->streams, &session->half,  &session->lingering};
    for (size_t i = 0; i < sizeof lists / sizeof *lists; i++) cuv_list_init(lists[i]);
    session->flush.run = yamux_run_flush;
    session->finish.run = finish;
    session->batch.tail_header = UINT32_MAX;
    uint32_t seed = 0;
    if (cuv_random(&seed, sizeof seed) < 0) seed = (uint32_t)cuv_now_ns();
    yamux_table_init(&session->table, seed);
}

static void take_over(cuv_yamux *session, cuv_stream *carrier) {
    session->carrier = carrier;
    session->below = cuv_yamux_session(carrier);
    if (session->below) {
        session->below->carried += 1;
        session->growth.path = session->path = session->below->path;
    }
    cuv_memory_mark_shared_carrier(carrier);
    session->account = cuv_stream_account(carrier);
    cuv_growth_set_account(&session->growth, session->account);
    cuv_stream_take_over(carrier, &carrier_owner.base, &carrier_writer, &carrier_reader, session);
    cuv_stream_read_start(carrier);
}

cuv_yamux *cuv_yamux_new(
    cuv_stream *carrier, const cuv_yamux_config *config, const cuv_yamux_events *events, void *ctx) {
    cuv_loop *loop = cuv_stream_loop(carrier);
    cuv_yamux *session = cuv_object_take(loop, sizeof *session);
    if (!session) return NULL;
    session->timer = cuv_timer_new(loop, yamux_on_timer, session);
    configure(session, *config);
    if (session->timer && session->config.resumes) carrier = resume_session_new(carrier);
    if (!session->timer || !carrier) {
        cuv_timer_free(&session->timer);
        cuv_object_give(loop, session, sizeof *session);
        return NULL;
    }
    session->loop = loop;
    session->events = events;
    session->ctx = ctx;
    cuv_loop_tally(loop)->sessions += 1;
    prepare(session);
    // Sessions that were created at the same time must not send all their pings at the same time.
    uint64_t early = session->table.seed % (session->config.ping_interval_ms / 4 + 1);
    session->tidied_ms = cuv_loop_now_ms(loop);
    session->wrote_ms = (uint32_t)session->tidied_ms;
    cuv_liveness_heard(&session->life, session->tidied_ms - early);
    cuv_liveness_used(&session->life, session->tidied_ms - (config->starts_idle ? UINT32_MAX / 2 : 0));
    session->resumption.is_new = session->config.client && session->config.resumes;
    yamux_need_timer(session, session->life.sign_ms + session->config.ping_interval_ms);
    take_over(session, carrier);
    // Later, the answer may wait behind an upload in the buffers of an ingress.
    if ((config->client && config->lost_timeout_ms) || config->max_lanes) yamux_measure(session);
    return session;
}

void yamux_tell_served(cuv_yamux *session) {
    if (session->over || session->leaving != YAMUX_GO_AWAY_READ || session->alive > 0) return;
    if (yamux_confirm_last_bytes(session)) return;
    if (session->events->on_served) session->events->on_served(session->ctx, session);
}

void yamux_finish_when_empty(cuv_yamux *session) {
    if (session->over && !session->carrier && session->alive == 0) cuv_loop_soon(session->loop, &session->finish);
}

void yamux_lose(cuv_yamux *session, int status) {
    if (session->over) return;
    session->over = true;
    session->status = status;
    for (cuv_link *at = session->streams.next; at != &session->streams; at = at->next)
        yamux_stream_lose(CUV_CONTAINER(at, yamux_stream, all));
    if (session->lanes) lanes_abort_all(session->lanes);
    yamux_table_free(&session->table);
    cuv_buf_give(session->loop, session->batch.frames);
    session->batch.frames = NULL;
    cuv_hook_cancel(&session->flush);
    cuv_timer_free(&session->timer);
}

void yamux_abort(cuv_yamux *session, int status) {
    cuv_stream *carrier = session->carrier;
    yamux_lose(session, status);
    cuv_stream_abort(carrier);
}

void yamux_protocol_error(cuv_yamux *session) {
    if (session->over) return;
    cuv_stream *carrier = session->carrier;
    yamux_put(session, CW_YAMUX_GO_AWAY, 0, 0, CW_YAMUX_PROTOCOL_ERROR);
    yamux_write_batch(session);
    // If the peer does not read, the carrier is reset instead of closed gracefully.
    bool reads = !session->over && cuv_stream_queued(carrier) < YAMUX_CARRIER_FULL;
    yamux_lose(session, CUV_E_PROTOCOL);
    (reads ? cuv_stream_close : cuv_stream_abort)(carrier);
}

void yamux_tell_fault(cuv_yamux *session) {
    if (session->events->on_fault) session->events->on_fault(session->ctx, session);
}

void yamux_oddity(cuv_yamux *session) {
    session->oddities += 1;
    yamux_tell_fault(session);
    if (session->oddities - session->oddities_before > YAMUX_ODDITIES) yamux_protocol_error(session);
}

static void say_go_away(cuv_yamux *session, uint32_t code) {
    if (session->leaving != YAMUX_STAYS) return;
    session->leaving = YAMUX_SAID_GO_AWAY;
    yamux_put(session, CW_YAMUX_GO_AWAY, 0, 0, code);
}

void cuv_yamux_go_away(cuv_yamux *session, uint32_t code) {
    if (session->over || session->leaving != YAMUX_STAYS) return;
    say_go_away(session, code);
    if (!session->over) yamux_confirm_go_away(session);
}

void cuv_yamux_note(cuv_yamux *session, uint32_t code) {
    if (!session->over) yamux_put(session, CW_YAMUX_GO_AWAY, 0, 0, code);
}

void cuv_yamux_close(cuv_yamux *session) {
    if (session->over) return;
    cuv_stream *carrier = session->carrier;
    yamux_speak(session);
    say_go_away(session, CW_YAMUX_NORMAL);
    yamux_write_batch(session);
    yamux_lose(session, 0);
    cuv_stream_close(carrier);
}

void cuv_yamux_abort(cuv_yamux *session) {
    if (!session->carrier) return;
    yamux_abort(session, session->resumption.is_cut ? session->status : CUV_E_ABORTED);
}

uint32_t cuv_yamux_stream_count(const cuv_yamux *session) { return session->alive; }
uint64_t cuv_yamux_round_trip(const cuv_yamux *session) { return session->path->last_ns; }
cuv_stream *cuv_yamux_carrier(const cuv_yamux *session) { return session->carrier; }
void cuv_yamux_limit_windows(uint64_t bytes) { cuv_limit_growth(bytes); }
