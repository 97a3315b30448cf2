// SPDX-License-Identifier: MIT
// Lanes, frame by frame: when they are wanted, what waits for them, and how they end. The test plays the agent, and
// the clock moves only when it says so.
#include "yamux_fixture.h"

#include "yamux/yamux_lanes.h"

static const uint8_t zeroes[FIRST];

// What the node has written to the tunnel since the last call.
typedef struct written {
    size_t payload;
    uint32_t notes[CW_LANE_CLOSED_ACK + 1];   // the last value of each kind, plus 1
    uint32_t resets;                          // the last stream
} written;

static void pass(fixture *f, int milliseconds) {
    for (int at = 0; at <= milliseconds; at += LANE_TICK_MS) {
        cuv_liveness_heard(&f->session->life, cuv_loop_now_ms(f->loop));
        advance_time(LANE_TICK_MS);
        turn(f->loop);
    }
}

static written take(fixture *f) {
    written w = {0};
    for (size_t at = 0; at < f->t->out_count; at += CW_YAMUX_HEADER_SIZE) {
        cw_yamux_header h;
        const uint8_t *bytes = f->t->out + at;
        CHECK(cw_yamux_header_read(&h, bytes, 12) > 0 || cw_lane_control_frame_read(&h, bytes, 12) > 0);
        if (h.type == CW_YAMUX_LANE_NOTE) w.notes[h.flags] = h.length + 1;
        if (h.type == WINDOW && (h.flags & RST)) w.resets = h.stream;
        if (h.type == DATA) w.payload += h.length, at += h.length;
    }
    tap_forget(f->t);
    return w;
}

// A tap hides the path, as an ingress does.
static fixture *begin_at(uint64_t round_trip_ms) {
    fixture *f = begin_with((cuv_yamux_config){.max_lanes = 4, .lost_timeout_ms = 20000});
    turn(f->loop);
    advance_time((int)round_trip_ms);
    feed(f, PING, ACK, 0, 1);
    take(f);
    return f;
}

static heard *upload(fixture *f, size_t count) {
    heard *h = open_one(f);
    turn(f->loop);
    feed(f, WINDOW, ACK, cuv_yamux_stream_id(h->stream), 0);
    CHECK_EQUAL(cuv_stream_write(h->stream, zeroes, count, false), 0);
    turn(f->loop);
    return h;
}

static void feed_lane(tap *lane, cw_lane_header header, const char *payload) {
    uint8_t wire[64];
    cw_lane_header_write(wire, &header);
    memcpy(wire + CW_LANE_HEADER_SIZE, payload, header.length);
    tap_feed(lane, wire, CW_LANE_HEADER_SIZE + header.length, 5);
}

static tap *add_lane(fixture *f, uint32_t id) {
    tap *lane = tap_new(f->loop);
    CHECK(cuv_lanes_add(f->session, &lane->base));
    feed_lane(lane, (cw_lane_header){.kind = CW_LANE_HELLO, .value = id}, "");
    return lane;
}

static uint32_t sent_on(const tap *lane) { return ((const yamux_lane *)lane->base.owner_ctx)->sent; }

static void a_near_peer_needs_no_lanes(void) {
    fixture *f = begin_at(2);
    upload(f, FIRST);
    upload(f, FIRST);
    CHECK(!f->session->lanes);
    CHECK_EQUAL(take(f).payload, 2 * FIRST);
    end(f);
}

static void a_stream_that_is_alone_stays_in_the_tunnel(void) {
    fixture *f = begin_at(50);
    upload(f, FIRST);
    pass(f, 60);
    written w = take(f);
    CHECK(w.payload == FIRST && !w.notes[CW_LANE_WANT]);
    pass(f, LANE_IDLE_MS + 2000);
    CHECK(!f->session->lanes);
    end(f);
}

static fixture *begin_with_two_waiting(void) {
    fixture *f = begin_at(50);
    upload(f, FIRST);
    upload(f, FIRST);
    pass(f, 200);
    written w = take(f);
    CHECK(w.payload <= CUV_LONG + CUV_SHORT && w.notes[CW_LANE_WANT] == 3 + 1);
    return f;
}

static void long_streams_wait_for_a_lane_each_and_short_ones_do_not(void) {
    fixture *f = begin_with_two_waiting();
    tap *first = add_lane(f, 1), *second = add_lane(f, 2);
    CHECK(sent_on(first) >= FIRST - CUV_LONG && sent_on(second) >= FIRST - CUV_LONG);
    upload(f, 100);
    CHECK_EQUAL(take(f).payload, 100);
    end(f);
}

static void streams_wait_only_while_a_lane_is_expected(bool is_told) {
    fixture *f = begin_with_two_waiting();
    if (is_told) feed(f, CW_YAMUX_LANE_NOTE, CW_LANE_UNAVAILABLE, 0, 0);
    else pass(f, 4000);
    CHECK(cuv_stream_queued(f->h[0]->stream) == 0 && cuv_stream_queued(f->h[1]->stream) == 0);
    end(f);
}

// Otherwise a session could close while the last bytes of its streams are still on a lane.
static void a_stream_ends_when_its_lane_has_delivered(void) {
    fixture *f = begin_with_two_waiting();
    tap *lanes[] = {add_lane(f, 1), add_lane(f, 2)};
    cuv_stream_shut(f->h[0]->stream);
    feed(f, WINDOW, FIN, 2, 0);
    pass(f, 100);
    CHECK_EQUAL(f->h[0]->closed, 0);
    for (int i = 0; i < 2; i++) feed_lane(lanes[i], (cw_lane_header){CW_LANE_ACK, 0, sent_on(lanes[i]), 0}, "");
    CHECK(f->h[0]->closed == 1 && f->h[0]->status == 0);
    end(f);
}

static void a_silent_lane_times_out_and_its_lost_bytes_take_the_tunnel(void) {
    fixture *f = begin_with_two_waiting();
    tap *silent = add_lane(f, 1), *sound = add_lane(f, 2);
    uint32_t sent = sent_on(silent);
    for (int seconds = 0; seconds < 5; seconds++) {
        CHECK(!take(f).notes[CW_LANE_CLOSED]);
        feed_lane(sound, (cw_lane_header){CW_LANE_ACK, 0, sent_on(sound), 0}, "");
        pass(f, 1000);
    }
    CHECK(take(f).notes[CW_LANE_CLOSED]);
    feed(f, CW_YAMUX_LANE_NOTE, CW_LANE_CLOSED_ACK, 1, 1000);
    written w = take(f);
    CHECK(w.payload == sent - 1000 && !w.resets && !f->h[0]->closed && !f->h[1]->closed);
    CHECK_EQUAL(f->session->lanes->copied_bytes, 0);
    end(f);
}

static void a_reused_stream_id_does_not_inherit_the_copies_of_a_lane(bool is_acknowledged) {
    fixture *f = begin_at(50);
    for (int i = 0; i < 2; i++) {
        feed(f, WINDOW, SYN, 1 + 2 * i, 0);
        CHECK_EQUAL(cuv_stream_write(f->h[i]->stream, zeroes, FIRST, false), 0);
        turn(f->loop);
    }
    pass(f, 200);
    tap *lane = add_lane(f, 1);
    add_lane(f, 2);
    CHECK(sent_on(lane) > 0);
    for (int i = 0; i < 2; i++) {
        feed(f, WINDOW, RST, 1 + 2 * i, 0);
        pass(f, 100);
        feed(f, WINDOW, SYN, 1 + 2 * i, 0);
    }
    CHECK_EQUAL(f->accepted, 4);
    if (is_acknowledged) feed_lane(lane, (cw_lane_header){CW_LANE_ACK, 0, sent_on(lane), 0}, "");
    else feed(f, CW_YAMUX_LANE_NOTE, CW_LANE_CLOSED, 1, 0);
    pass(f, 100);
    CHECK(!f->closed && !f->h[2]->closed && !f->h[3]->closed);
    end(f);
}

static void a_retired_lane_closes_even_if_the_peer_keeps_sending(void) {
    fixture *f = begin_at(50);
    upload(f, 1);
    tap *lane = add_lane(f, 1);
    feed(f, CW_YAMUX_LANE_NOTE, CW_LANE_OFFSET, 2, 0);
    cuv_lanes_retire(f->session);
    for (uint32_t seconds = 0; seconds < 5; seconds++) {
        feed_lane(lane, (cw_lane_header){CW_LANE_DATA, 2, seconds, 1}, "x");
        pass(f, 1000);
    }
    CHECK(f->session->lanes->open_count == 0 && take(f).notes[CW_LANE_CLOSED] == 5 + 1);
    end(f);
}

static void a_lane_that_was_reported_closed_before_its_hello_delivers_nothing(void) {
    fixture *f = begin_at(50);
    tap *lanes[] = {tap_new(f->loop), tap_new(f->loop)};
    for (int i = 0; i < 2; i++) CHECK(cuv_lanes_add(f->session, &lanes[i]->base));
    feed(f, CW_YAMUX_LANE_NOTE, CW_LANE_CLOSED, 2, 0);
    CHECK_EQUAL(take(f).notes[CW_LANE_CLOSED_ACK], 0 + 1);
    feed_lane(lanes[0], (cw_lane_header){.kind = CW_LANE_HELLO, .value = 1}, "");
    CHECK_EQUAL(f->session->lanes->open_count, 2);
    uint8_t hello[CW_LANE_HEADER_SIZE];
    cw_lane_header_write(hello, &(cw_lane_header){.kind = CW_LANE_HELLO, .value = 2});
    tap_feed(lanes[1], hello, sizeof hello, sizeof hello);
    CHECK_EQUAL(f->session->lanes->open_count, 1);
    end(f);
}

static void copies_get_only_a_part_of_the_memory(void) {
    fixture *f = begin_with_two_waiting();
    cuv_memory_set_limit(4 * FIRST);
    add_lane(f, 1);
    add_lane(f, 2);
    for (uint32_t i = 0; i < 20; i++) {
        feed(f, WINDOW, 0, 2 + i % 2 * 2, FIRST);
        CHECK_EQUAL(cuv_stream_write(f->h[i % 2]->stream, zeroes, FIRST, false), 0);
        pass(f, 20);
    }
    CHECK(f->session->lanes->copied_bytes <= 2 * FIRST && take(f).payload >= 20 * FIRST);
    cuv_memory_set_limit(0);
    end(f);
}

static void a_lane_without_heartbeats_gets_no_stream(void) {
    fixture *f = begin_at(50);
    tap *dead = add_lane(f, 1);
    pass(f, 2000);
    upload(f, FIRST);
    upload(f, FIRST);
    pass(f, 100);
    CHECK(sent_on(dead) == 0 && take(f).notes[CW_LANE_WANT]);
    end(f);
}

static void send_early_bytes(fixture *f, uint32_t id) {
    feed(f, CW_YAMUX_LANE_NOTE, CW_LANE_OFFSET, id, 0);
    feed(f, CW_YAMUX_LANE_NOTE, CW_LANE_OFFSET, id, 1);
    feed_zeroes(f, id, FIRST - 1);
}

static void early_bytes_of_one_account_reset_no_stream_of_another(void) {
    fixture *heavy = begin_at(50), *light = begin_at(50);
    heavy->session->account = 1;
    cuv_memory_set_limit(4 * FIRST);
    for (int i = 0; i < 12; i++) upload(heavy, 1);
    for (uint32_t id = 2; id <= 24; id += 2) send_early_bytes(heavy, id);
    CHECK(cuv_memory_read_usage().bytes <= 8 * FIRST);

    upload(light, 1);
    send_early_bytes(light, 2);
    feed(light, CW_YAMUX_LANE_NOTE, CW_LANE_OFFSET, 2, 0);
    feed_zeroes(light, 2, 1);
    CHECK(light->h[0]->count == FIRST && !light->h[0]->closed);
    cuv_memory_set_limit(0);
    end(heavy);
    end(light);
}

static void an_idle_lane_is_retired(void) {
    fixture *f = begin_at(50);
    tap *lane = add_lane(f, 1);
    cw_lane_header header = {.kind = CW_LANE_ACK};
    int seconds = 0;
    for (; header.kind == CW_LANE_ACK; seconds++) {
        feed_lane(lane, header, "");
        tap_forget(lane);
        pass(f, 1000);
        CHECK(lane->out_count > 0);
        for (size_t at = 0; at < lane->out_count && header.kind == CW_LANE_ACK; at += CW_LANE_HEADER_SIZE)
            CHECK(cw_lane_header_read(&header, lane->out + at, CW_LANE_HEADER_SIZE) > 0);
    }
    CHECK(header.kind == CW_LANE_FIN && seconds >= 29 && seconds <= 31);
    feed_lane(lane, header, "");
    feed(f, CW_YAMUX_LANE_NOTE, CW_LANE_CLOSED_ACK, 1, 0);
    pass(f, 2000);
    CHECK(!f->session->lanes);
    end(f);
}

static void wrong_offsets_end_the_session(uint32_t offset) {
    fixture *f = begin_at(50);
    heard *h = upload(f, 1);
    tap *lane = add_lane(f, 1);
    feed_lane(lane, (cw_lane_header){CW_LANE_DATA, 2, 0, 4}, "tail");
    feed_frame(f, DATA, 0, 2, 4, "head", 4);
    feed(f, CW_YAMUX_LANE_NOTE, CW_LANE_OFFSET, 2, 0);
    feed(f, CW_YAMUX_LANE_NOTE, CW_LANE_OFFSET, 2, 2);   // overtaken, and no data follows it
    CHECK(f->session && h->count == 8 && memcmp(h->bytes, "headtail", 8) == 0);
    feed_lane(lane, (cw_lane_header){CW_LANE_DATA, 2, offset, 4}, "more");
    turn(f->loop);
    CHECK(h->count == 8 && f->status == CUV_E_PROTOCOL);
    end(f);
}

static void notes_are_an_error_unless_lanes_were_negotiated(void) {
    fixture *f = begin(false);
    feed(f, CW_YAMUX_LANE_NOTE, CW_LANE_UNAVAILABLE, 0, 0);
    turn(f->loop);
    CHECK_EQUAL(f->status, CUV_E_PROTOCOL);
    end(f);
}

// Returns whether samples 20 ms apart show loss without a queue. A digit is the queue in 10 ms; x is a loss.
static bool is_lossy(const char *samples) {
    path_loss loss = {0};
    cuv_path_stats path = {.shortest_us = 50000};
    bool found = false;
    for (uint64_t now = 1000; *samples; samples++, now += 20) {
        if (*samples == 'x') path.retransmitted += 1;
        else path.round_trip_us = 50000 + 10000 * (uint32_t)(*samples - '0');
        found |= path_loss_sample(&loss, path, now);
    }
    return found;
}

static void a_full_path_is_not_a_lossy_one(void) {
    CHECK(is_lossy("0000x") && is_lossy("220x") && is_lossy("000123x210000000000x"));
    CHECK(!is_lossy("000000") && !is_lossy("000123x") && !is_lossy("000123x10x000x0000x000x"));
}

int main(void) {
    freeze_time();
    a_near_peer_needs_no_lanes();
    a_stream_that_is_alone_stays_in_the_tunnel();
    long_streams_wait_for_a_lane_each_and_short_ones_do_not();
    streams_wait_only_while_a_lane_is_expected(true);
    streams_wait_only_while_a_lane_is_expected(false);
    a_stream_ends_when_its_lane_has_delivered();
    a_silent_lane_times_out_and_its_lost_bytes_take_the_tunnel();
    a_reused_stream_id_does_not_inherit_the_copies_of_a_lane(true);
    a_reused_stream_id_does_not_inherit_the_copies_of_a_lane(false);
    a_retired_lane_closes_even_if_the_peer_keeps_sending();
    a_lane_that_was_reported_closed_before_its_hello_delivers_nothing();
    copies_get_only_a_part_of_the_memory();
    a_lane_without_heartbeats_gets_no_stream();
    early_bytes_of_one_account_reset_no_stream_of_another();
    an_idle_lane_is_retired();
    wrong_offsets_end_the_session(2);
    wrong_offsets_end_the_session(FIRST + 1);
    notes_are_an_error_unless_lanes_were_negotiated();
    a_full_path_is_not_a_lossy_one();
    return 0;
}
