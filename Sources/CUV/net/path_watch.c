// SPDX-License-Identifier: MIT
// Implements path_watch.h with one timer. Traffic only stores times, and seldom moves the timer. Loop thread only.
#include "path_watch.h"

#include "cuv_tcp.h"
#include "cuv_timer.h"
#include "ws/ws_stream.h"

enum {
    ACK_MS = 1000,          // time without an acknowledgement until a ping
    PONG_MS = 3000,         // time without a pong until the path is stalled
    BUSY_MS = 4000,         // time between pings while the client waits for a reply, or soon after traffic
    IDLE_MS = 20000,        // the same for an idle connection, as in a pool
    STALLED_MS = 200,       // time between checks for a late pong
    FLOWING = 2048,         // bytes within one timeout that show a slow link, not a broken one
    BACKLOG = 16 * 1024,    // unacknowledged bytes behind which a ping may need longer than its timeout
};

struct path_watch {
    cuv_loop *loop;
    cuv_stream *carrier;
    cuv_timer *timer;
    void (*on_change)(void *ctx, bool is_stalled);
    void *ctx;
    uint64_t due_ms;         // when the timer fires
    uint64_t proof_ms;       // when the path was last known to work
    uint64_t active_ms;      // when data was last sent or received
    uint64_t unacked;
    uint64_t received;       // bytes since proof_ms
    uint64_t backlog;        // bytes that may still be ahead of the ping
    uint64_t delivered;      // what the next hop's system had acknowledged at the last check
    uint32_t pongs;          // the WebSocket's count when the ping was sent
    bool awaits_ack;
    bool awaits_reply;       // the last data was ours
    bool is_pinging;
    bool is_stalled;
};

static void arm(path_watch *watch, uint64_t at_ms) {
    uint64_t now = cuv_loop_now_ms(watch->loop);
    watch->due_ms = at_ms;
    cuv_timer_arm(watch->timer, at_ms > now ? at_ms - now : 0);
}

static void prove(path_watch *watch, uint64_t at_ms) {
    watch->proof_ms = at_ms;
    watch->received = 0;
    watch->is_pinging = false;
}

static uint64_t next_ping(const path_watch *watch) {
    if (watch->awaits_ack) return watch->proof_ms + ACK_MS;
    uint64_t idle = watch->proof_ms > watch->active_ms ? watch->proof_ms - watch->active_ms : 0;
    if (watch->awaits_reply || idle < BUSY_MS) idle = BUSY_MS;
    return watch->proof_ms + (idle < IDLE_MS ? idle : IDLE_MS);
}

static void ping(path_watch *watch, uint64_t now) {
    watch->is_pinging = true;
    watch->backlog = watch->unacked;
    cuv_tcp_acknowledged(watch->carrier, &watch->delivered);
    watch->pongs = ws_ping(watch->carrier);
    arm(watch, now + PONG_MS);
}

// Whether our own uplink is still sending the bytes ahead of the ping.
static bool is_draining(path_watch *watch) {
    uint64_t before = watch->delivered;
    cuv_tcp_acknowledged(watch->carrier, &watch->delivered);
    uint64_t progress = watch->delivered > before ? watch->delivered - before : 0;
    if (watch->backlog < BACKLOG || progress < FLOWING) return false;
    watch->backlog -= progress < watch->backlog ? progress : watch->backlog;
    return true;
}

// The callback comes last, because it may free the watch.
static void set_stalled(path_watch *watch, bool is_stalled) {
    if (watch->is_stalled == is_stalled) return;
    watch->is_stalled = is_stalled;
    watch->on_change(watch->ctx, is_stalled);
}

static void on_timer(void *ctx) {
    path_watch *watch = ctx;
    uint64_t now = cuv_loop_now_ms(watch->loop);
    if (watch->is_pinging && ws_pongs(watch->carrier) != watch->pongs) prove(watch, now - PONG_MS);
    if (watch->is_pinging && !watch->is_stalled && is_draining(watch)) return arm(watch, now + PONG_MS);
    bool is_stalled = watch->is_pinging;
    if (is_stalled) arm(watch, now + STALLED_MS);
    else if (now >= next_ping(watch)) ping(watch, now);
    else arm(watch, next_ping(watch));
    set_stalled(watch, is_stalled);
}

path_watch *path_watch_new(cuv_loop *loop, void (*on_change)(void *ctx, bool is_stalled), void *ctx) {
    path_watch *watch = cuv_object_take(loop, sizeof *watch);
    if (!watch) return NULL;
    *watch = (path_watch){.loop = loop, .on_change = on_change, .ctx = ctx};
    watch->timer = cuv_timer_new(loop, on_timer, watch);
    if (watch->timer) return watch;
    cuv_object_give(loop, watch, sizeof *watch);
    return NULL;
}

void path_watch_free(path_watch *watch) {
    if (!watch) return;
    cuv_timer_free(watch->timer);
    cuv_object_give(watch->loop, watch, sizeof *watch);
}

void path_watch_use(path_watch *watch, cuv_stream *carrier) {
    if (!watch) return;
    watch->carrier = carrier && ws_is(carrier) ? carrier : NULL;
    watch->is_stalled = watch->awaits_ack = false;
    watch->active_ms = cuv_loop_now_ms(watch->loop);
    prove(watch, watch->active_ms);
    if (watch->carrier) arm(watch, next_ping(watch));
    else cuv_timer_disarm(watch->timer);
}

// Traffic can make the next ping due before the timer fires.
static void hurry(path_watch *watch) {
    if (!watch->is_pinging && next_ping(watch) < watch->due_ms) arm(watch, next_ping(watch));
}

void path_watch_sent(path_watch *watch, uint64_t unacked) {
    if (!watch || !watch->carrier) return;
    watch->active_ms = cuv_loop_now_ms(watch->loop);
    watch->unacked = unacked;
    watch->awaits_reply = true;
    if (watch->awaits_ack) return;
    watch->awaits_ack = true;
    if (!watch->is_pinging) prove(watch, watch->active_ms);
    hurry(watch);
}

void path_watch_acked(path_watch *watch, uint64_t unacked) {
    if (!watch || !watch->carrier) return;
    watch->unacked = unacked;
    watch->awaits_ack = unacked > 0;
    prove(watch, cuv_loop_now_ms(watch->loop));
}

// A trickle from the peer does not prove that our own bytes arrive: a path can fail in one direction. But a download
// on a slow link delays both acknowledgements and pongs.
void path_watch_received(path_watch *watch, size_t count) {
    if (!watch || !watch->carrier) return;
    watch->active_ms = cuv_loop_now_ms(watch->loop);
    watch->awaits_reply = false;
    watch->received += count;
    if (!watch->awaits_ack || watch->received >= FLOWING) prove(watch, watch->active_ms);
    hurry(watch);
}
