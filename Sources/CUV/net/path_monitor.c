// SPDX-License-Identifier: MIT
// Implements path_monitor.h with one timer. Sending and receiving mostly just store timestamps, and rarely rearm the
// timer. Loop thread only.
#include "path_monitor.h"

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

static const uint64_t NEVER = UINT64_MAX;

struct path_monitor {
    cuv_loop *loop;
    cuv_stream *carrier;
    cuv_timer *timer;
    void (*on_change)(void *ctx, bool is_stalled);
    void *ctx;
    uint64_t due_ms;         // when the timer fires
    uint64_t proof_ms;       // when the path was last known to work
    uint64_t polled_ms;      // when the ping was sent, or its pong was last found missing
    uint64_t expires_ms;     // when the ping times out
    uint64_t received;       // bytes since proof_ms
    uint64_t ahead;          // bytes that our uplink must still deliver before a response is due
    uint64_t delivered;      // TCP acknowledgements of the next hop, as of polled_ms
    uint32_t pongs;          // the WebSocket's count when the ping was sent
    bool is_shared;          // a yamux session carries the path, and pings it while it is idle
    bool awaits_ack;
    bool is_pinging;
    bool is_pong_late;
    bool is_stalled;
};

static void arm_timer_at(path_monitor *watch, uint64_t at_ms) {
    uint64_t now = cuv_loop_now_ms(watch->loop);
    watch->due_ms = at_ms;
    if (at_ms == NEVER) cuv_timer_disarm(watch->timer);
    else cuv_timer_arm(watch->timer, at_ms > now ? at_ms - now : 0);
}

static void mark_path_alive(path_monitor *watch, uint64_t at_ms) {
    watch->proof_ms = at_ms;
    watch->received = 0;
    watch->is_pinging = false;
    watch->is_pong_late = false;
}

static uint64_t next_ping_ms(const path_monitor *watch) {
    if (watch->awaits_ack) return watch->proof_ms + ACK_MS;
    return watch->is_shared ? NEVER : watch->proof_ms + IDLE_MS;
}

static void send_ping(path_monitor *watch, uint64_t now) {
    cuv_delivery delivery = cuv_stream_delivery(watch->carrier);
    uint64_t backlog = cuv_stream_queued(watch->carrier) + delivery.unacknowledged;
    watch->delivered = delivery.acknowledged;
    watch->ahead = backlog < RECORD ? backlog : RECORD;

    watch->is_pinging = true;
    watch->polled_ms = now;
    watch->expires_ms = now + PONG_MS;
    watch->pongs = ws_ping(watch->carrier);
    arm_timer_at(watch, now + POLL_MS);
}

// Extends the ping's timeout while TCP acknowledgements show that a slow uplink is still delivering our bytes. It stops
// extending once the ping or a whole TLS record was delivered, because the peer must respond to either. Later TCP
// acknowledgements prove nothing: an ingress sends them even if the node behind it is dead.
static void extend_timeout_on_progress(path_monitor *watch, uint64_t now) {
    watch->polled_ms = now;
    watch->is_pong_late = true;
    if (watch->ahead == 0 || watch->is_stalled) return;

    uint64_t before = watch->delivered;
    watch->delivered = cuv_stream_delivery(watch->carrier).acknowledged;
    if (watch->delivered <= before) return;

    uint64_t progress = watch->delivered - before;
    watch->ahead -= progress < watch->ahead ? progress : watch->ahead;
    watch->expires_ms = now + PONG_MS;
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
    if (watch->is_pinging && ws_pong_count(watch->carrier) != watch->pongs) mark_path_alive(watch, watch->polled_ms);
    if (watch->is_pinging) extend_timeout_on_progress(watch, now);

    bool is_stalled = watch->is_pinging && now >= watch->expires_ms;
    if (watch->is_pinging) arm_timer_at(watch, now + (is_stalled ? STALLED_MS : POLL_MS));
    else if (now >= next_ping_ms(watch)) send_ping(watch, now);
    else arm_timer_at(watch, next_ping_ms(watch));
    set_stalled(watch, is_stalled);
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
    cuv_timer_free(watch->timer);
    cuv_object_give(watch->loop, watch, sizeof *watch);
}

void path_monitor_set_carrier(path_monitor *watch, cuv_stream *carrier) {
    if (!watch) return;
    watch->carrier = carrier && ws_is_websocket(carrier) ? carrier : NULL;
    if (!watch->carrier) return cuv_timer_disarm(watch->timer);

    watch->is_stalled = watch->awaits_ack = watch->is_shared = false;
    mark_path_alive(watch, cuv_loop_now_ms(watch->loop));
    arm_timer_at(watch, next_ping_ms(watch));
}

void path_monitor_omit_idle_pings(path_monitor *watch) {
    if (!watch || !watch->carrier) return;
    watch->is_shared = true;
    if (!watch->is_pinging) arm_timer_at(watch, next_ping_ms(watch));
}

void path_monitor_probe_now(path_monitor *watch, uint64_t silent_ms) {
    if (!watch || !watch->carrier || watch->is_stalled) return;
    uint64_t now = cuv_loop_now_ms(watch->loop);
    if (now - watch->proof_ms > silent_ms && !watch->awaits_ack) watch->proof_ms = now - silent_ms;

    if (!watch->is_pinging) send_ping(watch, now);
    watch->ahead = 0;
    watch->expires_ms = cuv_smaller(watch->expires_ms, now + POLL_MS);
}

uint64_t path_monitor_silent_ms(const path_monitor *watch) {
    if (!watch || !(watch->awaits_ack || watch->is_pong_late)) return 0;
    return cuv_loop_now_ms(watch->loop) - watch->proof_ms;
}

// Traffic can make the next ping due before the timer fires.
static void rearm_timer_earlier(path_monitor *watch) {
    if (!watch->is_pinging && next_ping_ms(watch) < watch->due_ms) arm_timer_at(watch, next_ping_ms(watch));
}

void path_monitor_record_sent(path_monitor *watch) {
    if (!watch || !watch->carrier || watch->awaits_ack) return;
    watch->awaits_ack = true;
    if (!watch->is_pinging) mark_path_alive(watch, cuv_loop_now_ms(watch->loop));
    rearm_timer_earlier(watch);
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
