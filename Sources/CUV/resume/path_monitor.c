// SPDX-License-Identifier: MIT
// Implements path_monitor.h with one timer. Sending and receiving mostly just store timestamps, and rarely rearm the
// timer. Loop thread only.
#include "path_monitor.h"

#include "cuv_liveness.h"
#include "cuv_timer.h"
#include "ws/ws_stream.h"

enum {
    ACK_MS = 1000,          // time without an acknowledgement until a ping
    IDLE_MS = 4000,         // time between pings if no acknowledgement is due
    PONG_MS = 3000,         // time without a pong until the path is stalled
    POLL_MS = 500,          // time between checks for the pong
    STALLED_MS = 200,       // time between checks for a late pong
    FLOWING = 2048,         // receiving this many bytes within one timeout shows that the link is slow, not broken
    RECORD = 17 * 1024,     // so many bytes on the wire complete at least one TLS record
};

struct path_monitor {
    cuv_loop *loop;
    cuv_stream *carrier;
    cuv_timer *timer;
    void (*on_change)(void *ctx, bool is_stalled);
    void *ctx;
    uint64_t due_ms;         // when the timer fires
    cuv_liveness life;
    uint64_t polled_ms;      // when the ping was sent, or its pong was last found missing
    uint64_t received;       // bytes since the last sign of life
    uint32_t pongs;          // the WebSocket's count when the ping was sent
    bool is_shared;          // a yamux session carries the path, and pings it while it is idle
    bool awaits_ack;
    bool is_pong_late;
    bool is_stalled;         // as on_change has reported it
};

static cuv_liveness_timing timing_of(const path_monitor *watch) {
    uint64_t idle_ms = watch->is_shared ? CUV_NEVER_MS : IDLE_MS;
    return (cuv_liveness_timing){
        .interval_ms = watch->awaits_ack ? ACK_MS : idle_ms, .timeout_ms = PONG_MS, .lost_ms = CUV_NEVER_MS};
}

static bool is_pinging(const path_monitor *watch) { return watch->life.state != CUV_PEER_HEARD; }

// No callback reports a pong, so the timer polls for it.
static void arm_timer(path_monitor *watch) {
    uint64_t now = cuv_loop_now_ms(watch->loop);
    uint64_t poll_ms = watch->life.state == CUV_PEER_SILENT ? STALLED_MS : POLL_MS;
    watch->due_ms = is_pinging(watch) ? now + poll_ms : cuv_liveness_due_ms(&watch->life, timing_of(watch));
    cuv_timer_arm(watch->timer, watch->due_ms > now ? watch->due_ms - now : 0);
}

static void mark_path_alive(path_monitor *watch, uint64_t at_ms) {
    cuv_liveness_heard(&watch->life, at_ms);
    watch->received = 0;
    watch->is_pong_late = false;
}

// The peer must respond to the ping, or to a whole TLS record before it. So no more bytes than that excuse a delay.
static void send_ping(path_monitor *watch, uint64_t now) {
    cuv_delivery delivery = cuv_stream_delivery(watch->carrier);
    uint64_t backlog = cuv_stream_queued(watch->carrier) + delivery.unacknowledged;
    cuv_liveness_asked(&watch->life, delivery.acknowledged, (uint32_t)cuv_smaller(backlog, RECORD), now);
    watch->polled_ms = now;
    watch->pongs = ws_ping(watch->carrier);
}

// The callback comes last, because it may free the monitor.
static void set_stalled(path_monitor *watch, bool is_stalled) {
    if (watch->is_stalled == is_stalled) return;
    watch->is_stalled = is_stalled;
    watch->on_change(watch->ctx, is_stalled);
}

static void on_timer(void *ctx) {
    path_monitor *watch = ctx;
    uint64_t now = cuv_loop_now_ms(watch->loop);
    if (is_pinging(watch) && ws_pong_count(watch->carrier) != watch->pongs) mark_path_alive(watch, watch->polled_ms);
    watch->polled_ms = now;
    watch->is_pong_late = is_pinging(watch);

    bool may_deliver = cuv_liveness_awaits_answer(&watch->life) && watch->life.ahead > 0;
    cuv_delivery delivery = may_deliver ? cuv_stream_delivery(watch->carrier) : (cuv_delivery){0};
    if (cuv_liveness_look(&watch->life, timing_of(watch), delivery, now) == CUV_LIVENESS_PING) send_ping(watch, now);
    arm_timer(watch);
    set_stalled(watch, watch->life.state == CUV_PEER_SILENT);
}

path_monitor *path_monitor_new(cuv_loop *loop, void (*on_change)(void *ctx, bool is_stalled), void *ctx) {
    path_monitor *watch = cuv_object_take(loop, sizeof *watch);
    if (!watch) return NULL;
    *watch = (path_monitor){.loop = loop, .on_change = on_change, .ctx = ctx};
    watch->timer = cuv_timer_new(loop, on_timer, watch);
    if (watch->timer) return watch;
    cuv_object_give(loop, watch, sizeof *watch);
    return NULL;
}

void path_monitor_free(path_monitor *watch) {
    if (!watch) return;
    cuv_timer_free(&watch->timer);
    cuv_object_give(watch->loop, watch, sizeof *watch);
}

void path_monitor_set_carrier(path_monitor *watch, cuv_stream *carrier) {
    if (!watch) return;
    watch->carrier = carrier && ws_is_websocket(carrier) ? carrier : NULL;
    if (!watch->carrier) return cuv_timer_disarm(watch->timer);

    watch->is_stalled = watch->awaits_ack = watch->is_shared = false;
    mark_path_alive(watch, cuv_loop_now_ms(watch->loop));
    arm_timer(watch);
}

void path_monitor_omit_idle_pings(path_monitor *watch) {
    if (!watch || !watch->carrier) return;
    watch->is_shared = true;
    if (!is_pinging(watch)) arm_timer(watch);
}

void path_monitor_probe_now(path_monitor *watch, uint64_t silent_ms) {
    if (!watch || !watch->carrier || watch->is_stalled) return;
    uint64_t now = cuv_loop_now_ms(watch->loop);
    cuv_liveness *life = &watch->life;
    if (now - life->sign_ms > silent_ms && !watch->awaits_ack) life->sign_ms = now - silent_ms;

    if (!is_pinging(watch)) {
        send_ping(watch, now);
        arm_timer(watch);
    }
    cuv_liveness_asked(life, 0, 0, cuv_smaller(life->since_ms, now + POLL_MS - PONG_MS));
}

uint64_t path_monitor_silent_ms(const path_monitor *watch) {
    if (!watch || !(watch->awaits_ack || watch->is_pong_late)) return 0;
    return cuv_loop_now_ms(watch->loop) - watch->life.sign_ms;
}

void path_monitor_record_sent(path_monitor *watch) {
    if (!watch || !watch->carrier || watch->awaits_ack) return;
    watch->awaits_ack = true;
    if (is_pinging(watch)) return;
    mark_path_alive(watch, cuv_loop_now_ms(watch->loop));
    if (watch->life.sign_ms + ACK_MS < watch->due_ms) arm_timer(watch);
}

void path_monitor_record_ack(path_monitor *watch, uint64_t unacked) {
    if (!watch || !watch->carrier) return;
    watch->awaits_ack = unacked > 0;
    mark_path_alive(watch, cuv_loop_now_ms(watch->loop));
}

// While we wait for an ACK, a few received bytes do not show that the path works: it can fail in one direction. FLOWING
// bytes do count, because a download on a slow link delays both acknowledgements and pongs.
void path_monitor_record_received(path_monitor *watch, size_t count) {
    if (!watch || !watch->carrier) return;
    watch->received += count;
    if (!watch->awaits_ack || watch->received >= FLOWING) mark_path_alive(watch, cuv_loop_now_ms(watch->loop));
}
