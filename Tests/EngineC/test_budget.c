// SPDX-License-Identifier: MIT
// The buffer budget: what is throttled, what waits and what is aborted. Each session has its own loop and account.
#include "yamux_fixture.h"

#include "cuv_flow.h"

enum { SMALL = CUV_SMALL_BUFFER, BUDGET = 4 * FIRST };

static uint8_t zeroes[3 * BUDGET];

static fixture *begin_for(uint64_t account) {
    fixture *f = begin_with((cuv_yamux_config){.peer_serves_late = true, .ping_interval_ms = 1000000});
    f->session->account = account;
    cuv_stream_set_account(&f->t->base, account);
    return f;
}

// Returns a stream with `backlog` bytes for which the peer grants no credit.
static heard *back_up(fixture *f, size_t backlog) {
    heard *h = open_one(f);
    CHECK_EQUAL(cuv_stream_write(h->stream, zeroes, FIRST + backlog, false), 0);
    turn(f->loop);
    tap_forget(f->t);
    return h;
}

static void pass_second(fixture *one, fixture *other) {
    advance_time(1000);
    turn(one->loop);
    turn(other->loop);
}

static uint32_t take_credit(fixture *f, uint32_t id) {
    uint32_t credit = 0;
    cw_yamux_header frame;
    for (size_t at = 0; next_frame(f, &at, &frame);)
        if (frame.type == WINDOW && frame.stream == id) credit += frame.length;
    tap_forget(f->t);
    return credit;
}

static void only_stalled_streams_of_a_heavy_account_are_aborted(void) {
    fixture *heavy = begin_for(1), *light = begin_for(2);
    heard *slow = back_up(heavy, BUDGET), *stalled = back_up(heavy, FIRST), *paused = back_up(light, FIRST);
    for (int second = 1; second <= 60; second++) {
        feed(heavy, WINDOW, 0, 2, 10);
        pass_second(heavy, light);
        if (second < 30 || second > 32) CHECK_EQUAL(stalled->closed, second > 32);
    }
    CHECK(stalled->status == CUV_E_NO_MEMORY && !slow->closed && !paused->closed);
    CHECK_EQUAL(cuv_memory_read_usage().stalled_aborts, 1);

    // Within the budget, a reader may pause for as long as it likes.
    cuv_stream_abort(slow->stream);
    for (int second = 0; second < 60; second++) pass_second(heavy, light);
    CHECK(!paused->closed);
    end(heavy);
    end(light);
}

static void the_ceiling_aborts_the_largest_backlog_of_the_largest_account(void) {
    fixture *heavy = begin_for(1), *light = begin_for(2);
    for (int i = 0; i < 5; i++) back_up(heavy, i == 2 ? 2 * FIRST : FIRST);
    heard *larger = back_up(light, 3 * FIRST);
    turn(heavy->loop);
    for (int i = 0; i < 5; i++) CHECK_EQUAL(heavy->h[i]->closed, i == 2);
    CHECK(!larger->closed && cuv_memory_read_usage().ceiling_aborts == 1);
    end(heavy);
    end(light);
}

static void new_streams_of_a_heavy_account_wait(void) {
    fixture *heavy = begin_for(1), *light = begin_for(2);
    heard *large = back_up(heavy, 7 * FIRST + SMALL);
    open_one(heavy);
    open_one(light);
    pass_second(heavy, light);
    CHECK(!has_written(heavy) && has_written(light));

    feed(heavy, WINDOW, RST, 2, 0);
    pass_second(heavy, light);
    size_t at = 0;
    expect(heavy, &at, WINDOW, SYN, 4, 0);
    CHECK(large->closed);
    end(heavy);
    end(light);
}

static void a_congested_tunnel_does_not_lift_the_ceiling(void) {
    fixture *f = begin_for(1);
    cuv_memory_set_extra_bytes(&f->t->base, FIRST + SMALL);
    for (int i = 0; i < 12; i++) {
        f->session->account = 2 + i;
        back_up(f, FIRST / 4);
    }
    for (int i = 0; i < 12; i++)
        if (f->h[i]->stream) cuv_stream_write(f->h[i]->stream, zeroes, FIRST / 4 * 3, false);
    turn(f->loop);
    CHECK(cuv_memory_read_usage().bytes <= 2 * BUDGET + SMALL && !f->closed);
    end(f);
}

static void many_small_accounts_make_no_modest_one_heavy(void) {
    fixture *f = begin_for(1);
    heard *modest = back_up(f, FIRST);
    for (int i = 2; i <= 20; i++) {
        f->session->account = i;
        back_up(f, i < 20 ? 2 * SMALL : BUDGET);
    }
    CHECK(cuv_memory_admits_stream(modest->stream) && !cuv_memory_admits_stream(f->h[19]->stream));
    end(f);
}

static void on_done(void *ctx, cuv_flow *flow, cuv_flow_result result) { (void)ctx; (void)flow; (void)result; }

// A peer that does not know small first windows begins with a full one.
static void a_window_is_small_while_the_budget_is_used_up(bool peer_agrees) {
    fixture *f = begin_for(1);
    heard *large = back_up(f, BUDGET), *h = open_one(f);
    tap *client = tap_new(f->loop);
    cuv_flow_start(
        &(cuv_flow_config){.source = h->stream, .sink = &client->base, .framing = CUV_FLOW_RAW, .on_done = on_done});
    turn(f->loop);
    CHECK_EQUAL(take_credit(f, 4), 1);
    feed(f, WINDOW, ACK, 4, peer_agrees);

    size_t credit = peer_agrees ? SMALL : FIRST + 1, sent = 0;
    for (int round = 0; round <= 5; round++) {
        if (round == 5) cuv_stream_abort(large->stream);
        feed_zeroes(f, 4, credit);
        sent += credit;
        credit = take_credit(f, 4);
        if (round > 0) CHECK_EQUAL(credit, round == 5 ? FIRST : SMALL);
    }
    CHECK_EQUAL(client->out_count, sent);
    cuv_stream_abort(&client->base);
    end(f);
}

static void a_peer_gets_the_small_first_window_that_it_asks_for(void) {
    fixture *f = begin(true);
    feed(f, WINDOW, SYN, 2, 1);
    CHECK_EQUAL(cuv_stream_write(f->h[0]->stream, zeroes, FIRST, false), 0);
    turn(f->loop);
    size_t at = 0;
    expect(f, &at, WINDOW, ACK, 2, 1);
    expect(f, &at, DATA, 0, 2, SMALL);
    expect_nothing(f, &at);
    end(f);
}

static size_t take_nothing(void *ctx, cuv_stream *stream, const uint8_t *bytes, size_t count) {
    (void)ctx; (void)stream; (void)bytes; (void)count;
    return 0;
}

static void a_head_may_be_longer_than_a_small_window(void) {
    static const cuv_reader head_reader = {.on_read = take_nothing};
    fixture *f = begin_for(1);
    back_up(f, BUDGET);
    cuv_stream_set_reader(open_one(f)->stream, &head_reader, NULL);
    turn(f->loop);
    feed(f, WINDOW, ACK, 4, take_credit(f, 4));
    feed_zeroes(f, 4, SMALL);
    CHECK_EQUAL(take_credit(f, 4), FIRST - SMALL);
    end(f);
}

static void many_sessions_of_one_account_leave_window_growth_to_others(void) {
    cuv_limit_growth(64 << 20);
    for (int i = 0; i <= 100; i++) {
        cuv_growth growth = cuv_growth_new(NULL, NULL, 16 << 20, 64 << 20);
        cuv_growth_set_account(&growth, i < 100 ? 1 : 2);
        uint32_t taken = cuv_growth_take(&growth, 8 << 20);
        if (i == 100) CHECK_EQUAL(taken, 8 << 20);
    }
}

int main(void) {
    freeze_time();
    cuv_memory_set_limit(BUDGET);
    only_stalled_streams_of_a_heavy_account_are_aborted();
    the_ceiling_aborts_the_largest_backlog_of_the_largest_account();
    new_streams_of_a_heavy_account_wait();
    a_congested_tunnel_does_not_lift_the_ceiling();
    many_small_accounts_make_no_modest_one_heavy();
    a_window_is_small_while_the_budget_is_used_up(true);
    a_window_is_small_while_the_budget_is_used_up(false);
    a_peer_gets_the_small_first_window_that_it_asks_for();
    a_head_may_be_longer_than_a_small_window();
    many_sessions_of_one_account_leave_window_growth_to_others();
    CHECK_EQUAL(cuv_memory_read_usage().bytes, 0);
    return 0;
}
