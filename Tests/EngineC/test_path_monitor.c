// SPDX-License-Identifier: MIT
// When a path counts as stalled, in virtual time. The test includes the source, with its own clock, timer and socket.
#include "check.h"
#include "ws/ws_stream.h"

static const uint64_t OFF = UINT64_MAX;

static struct world {
    uint64_t now, due, delivered, backlog;
    void (*on_fire)(void *ctx);
    uint32_t pings, pongs;
    bool answers, is_stalled;
} world;

#define cuv_loop_now_ms(loop) ((void)(loop), world.now)
#define cuv_object_take(loop, size) malloc(size)
#define cuv_object_give(loop, object, size) free(object)
#define cuv_timer_new(loop, fire, ctx) (world.on_fire = (fire), (cuv_timer *)&world)
#define cuv_timer_arm(timer, ms) ((void)(world.due = world.now + (ms)))
#define cuv_timer_disarm(timer) ((void)(world.due = OFF))
#define cuv_timer_free(timer) cuv_timer_disarm(timer)
#define cuv_stream_queued(stream) 0
#define cuv_stream_delivery(stream) \
    ((cuv_delivery){.acknowledged = world.delivered, .unacknowledged = world.backlog, .is_pending = world.backlog > 0})
#define ws_is_websocket(stream) true
#define ws_ping(stream) (world.pings++, world.pongs)
#define ws_pong_count(stream) world.pongs

// The engine's own copy is linked too.
#define path_monitor_new monitor_new
#define path_monitor_free monitor_free
#define path_monitor_set_carrier set_carrier
#define path_monitor_omit_idle_pings omit_idle_pings
#define path_monitor_probe_now probe_now
#define path_monitor_silent_ms silence_ms
#define path_monitor_record_sent record_sent
#define path_monitor_record_ack record_ack
#define path_monitor_record_received record_received
#include "resume/path_monitor.c"

static path_monitor *monitor;

static void on_change(void *ctx, bool is_stalled) {
    (void)ctx;
    CHECK(is_stalled != world.is_stalled);
    world.is_stalled = is_stalled;
}

static void begin(void) {
    static cuv_stream carrier;
    monitor_free(monitor);
    world = (struct world){.now = 1000000, .due = OFF};
    monitor = monitor_new(NULL, on_change, NULL);
    set_carrier(monitor, &carrier);
}

// Runs for up to a minute, and returns when the state has changed; 0 if it has not. In each 100 ms, `received` bytes
// arrive, and the next hop acknowledges `delivered` bytes.
static uint64_t time_of_change(size_t received, size_t delivered) {
    bool was_stalled = world.is_stalled;
    for (uint64_t passed = 100; passed <= 60000; passed += 100) {
        world.now += 100;
        world.delivered += delivered;
        if (world.answers) world.pongs = world.pings;
        if (received) record_received(monitor, received);
        if (world.now >= world.due) {
            world.due = OFF;
            world.on_fire(monitor);
        }
        if (world.is_stalled != was_stalled) return passed;
    }
    return 0;
}

static void an_idle_path_stalls_after_7_s_and_recovers_with_a_late_pong(void) {
    begin();
    CHECK_EQUAL(time_of_change(0, 0), 7000);
    CHECK_EQUAL(silence_ms(monitor), 7000);
    world.answers = true;
    CHECK_EQUAL(time_of_change(0, 0), 200);
    CHECK_EQUAL(time_of_change(0, 0), 0);
    CHECK_EQUAL(world.pings, 1 + 60 / 4);
}

static void a_shared_path_is_pinged_only_while_an_ack_is_due(void) {
    begin();
    omit_idle_pings(monitor);
    record_sent(monitor);
    record_ack(monitor, 0);
    CHECK_EQUAL(time_of_change(0, 0), 0);
    CHECK_EQUAL(world.pings, 0);
    record_sent(monitor);
    CHECK_EQUAL(time_of_change(0, 0), 4000);
}

static void a_download_excuses_a_late_ack_but_a_trickle_does_not(void) {
    begin();
    record_sent(monitor);
    CHECK_EQUAL(time_of_change(100, 0), 0);

    begin();
    record_sent(monitor);
    CHECK_EQUAL(time_of_change(10, 0), 4000);
}

static void a_slow_uplink_gets_time_for_one_tls_record(void) {
    begin();
    world.backlog = 1 << 20;
    record_sent(monitor);
    CHECK_EQUAL(time_of_change(0, 100), 1000 + 17500 + 3000);
}

static void a_suspected_path_has_half_a_second(void) {
    begin();
    probe_now(monitor, 5000);
    CHECK_EQUAL(time_of_change(0, 0), 500);

    begin();
    world.answers = true;
    probe_now(monitor, 5000);
    CHECK_EQUAL(time_of_change(0, 0), 0);
}

int main(void) {
    an_idle_path_stalls_after_7_s_and_recovers_with_a_late_pong();
    a_shared_path_is_pinged_only_while_an_ack_is_due();
    a_download_excuses_a_late_ack_but_a_trickle_does_not();
    a_slow_uplink_gets_time_for_one_tls_record();
    a_suspected_path_has_half_a_second();
    monitor_free(monitor);
    return 0;
}
