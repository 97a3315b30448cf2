// SPDX-License-Identifier: MIT
// A session on a slow path: queue sizes, the order of short and long streams, and signs of life.
#include "core/path.h"
#include "yamux_fixture.h"

static const uint8_t zeroes[FIRST];

static void queues_hold_milliseconds(void) {
    for (uint64_t rate = 16000; rate < 20000000; rate *= 2) {
        cuv_pacing_limits pace = cuv_pacing_limits_for((cuv_path_stats){.rate = rate, .segment = 1448, .shortest_us = 50000});
        CHECK(pace.frame > 1400 && (pace.frame < 1448 || pace.frame * 1000 / rate <= 4));
        CHECK(pace.unsent >= 1448 && (pace.unsent == 1448 || pace.unsent * 1000 / rate <= 16));
    }
    CHECK_EQUAL(cuv_pacing_limits_for((cuv_path_stats){.rate = 250000, .segment = 1448, .shortest_us = 200}).frame, 0);
    CHECK_EQUAL(cuv_pacing_limits_for((cuv_path_stats){.rate = 125000000, .segment = 1448, .shortest_us = 50000}).frame, 0);
    CHECK_EQUAL(cuv_pacing_limits_for((cuv_path_stats){0}).frame, 0);
}

static void a_near_path_is_paced_only_while_it_is_saturated(void) {
    cuv_path_stats lan = {.rate = 12500000, .segment = 1448, .shortest_us = 200, .is_saturated = true};
    cuv_pacing_limits pace = cuv_pacing_limits_for(lan);
    CHECK(pace.frame > 0 && pace.frame + pace.unsent <= lan.rate * 2 / 1000);

    cuv_path_stats idle = lan, loopback = lan;
    idle.is_saturated = false;
    loopback.segment = 65483;
    CHECK(cuv_pacing_limits_for(idle).frame == 0 && cuv_pacing_limits_for(loopback).frame == 0);
}

static void put(heard *h, size_t count) { CHECK_EQUAL(cuv_stream_write(h->stream, zeroes, count, false), 0); }

// Opens a stream that fills the carrier, and has more data in its queue.
static heard *download(fixture *f) {
    heard *h = open_one(f);
    f->t->blocked = true;
    put(h, YAMUX_CARRIER_FULL);
    put(h, FIRST / 2);
    turn(f->loop);
    tap_forget(f->t);
    return h;
}

// Returns how many data frames of other streams leave before the first one of `h`.
static int frames_before(fixture *f, const heard *h) {
    tap_unblock(f->t);
    turn(f->loop);
    cw_yamux_header frame;
    size_t at = 0;
    for (int count = 0; next_frame(f, &at, &frame); count += frame.type == DATA)
        if (frame.type == DATA && frame.stream == cuv_yamux_stream_id(h->stream)) return count;
    return -1;
}

static void a_new_stream_goes_before_a_download(void) {
    fixture *f = begin(true);
    download(f);
    heard *query = open_one(f);
    put(query, 100);
    CHECK_EQUAL(frames_before(f, query), 0);
    end(f);
}

static void a_stream_is_short_again_after_a_pause(void) {
    fixture *f = begin(true);
    heard *session = open_one(f);
    put(session, 2 * CUV_SHORT);
    download(f);
    ((yamux_stream *)session->stream)->sent_ms -= YAMUX_PAUSE_MS;
    put(session, 100);
    CHECK_EQUAL(frames_before(f, session), 0);
    end(f);
}

static void short_streams_do_not_starve_a_download(void) {
    fixture *f = begin(true);
    heard *bulk = download(f);
    for (int i = 0; i < 20; i++) put(open_one(f), 100);
    CHECK_EQUAL(frames_before(f, bulk), 8);
    end(f);
}

static void a_slow_receiver_shows_that_it_is_alive(void) {
    fixture *f = begin(true);
    feed(f, WINDOW, SYN, 2, 0);
    turn(f->loop);
    tap_forget(f->t);
    f->session->wrote_ms -= 1000;
    size_t at = 0;
    feed_zeroes(f, 2, 100);
    expect_nothing(f, &at);
    feed_zeroes(f, 2, 8000);
    turn(f->loop);
    expect(f, &at, PING, SYN, 0, 1);
    f->session->wrote_ms -= 1000;
    feed_zeroes(f, 2, 8000);
    turn(f->loop);
    expect(f, &at, WINDOW, 0, 2, 0);
    end(f);
}

static void answer_after(fixture *f, uint64_t milliseconds) {
    f->session->pings.sent_ns = 0;
    yamux_measure(f->session);
    f->session->pings.sent_ns -= milliseconds * 1000000;
    feed(f, PING, ACK, 0, f->session->pings.last);
}

static uint64_t next_timer(fixture *f) {
    yamux_on_timer(f->session);
    return f->session->timer_at_ms;
}

// Returns the timeout of the next ping.
static uint64_t ping_timeout(fixture *f) {
    cuv_liveness_heard(&f->session->life, cuv_loop_now_ms(f->loop) - 20000);
    CHECK(cuv_yamux_awaits_answer(f->session));
    uint64_t timeout = next_timer(f) - f->session->life.since_ms;
    feed(f, PING, ACK, 0, f->session->pings.last);
    return timeout;
}

static void a_peer_that_keeps_answering_late_gets_more_time(void) {
    fixture *f = begin_with((cuv_yamux_config){.lost_timeout_ms = 60000});
    answer_after(f, 2500);
    CHECK_EQUAL(ping_timeout(f), 2000);
    answer_after(f, 2500);
    answer_after(f, 2500);
    CHECK(ping_timeout(f) >= 4500);
    end(f);
}

int main(void) {
    queues_hold_milliseconds();
    a_near_path_is_paced_only_while_it_is_saturated();
    a_new_stream_goes_before_a_download();
    a_stream_is_short_again_after_a_pause();
    short_streams_do_not_starve_a_download();
    a_slow_receiver_shows_that_it_is_alive();
    a_peer_that_keeps_answering_late_gets_more_time();
    return 0;
}
