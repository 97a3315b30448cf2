// SPDX-License-Identifier: MIT
// The token bucket in virtual time: its rate, its turns, and changes of the limit.
#include "check.h"
#include "core/bucket.h"

enum { RATE = 625000, TURN = 2500, MAX_USERS = 200 };

typedef struct user {
    cuv_turn turn;
    size_t left;
    size_t sent;
} user;

static cuv_loop *loop;
static cuv_bucket *bucket;
static user users[MAX_USERS];
static uint64_t now_ms;
static user *woken[MAX_USERS];
static int woken_count;

static void on_turn(cuv_turn *turn) { woken[woken_count++] = CUV_CONTAINER(turn, user, turn); }

static void begin(int dumps) {
    bucket = cuv_bucket_new(loop);
    cuv_bucket_set_rate(bucket, RATE);
    now_ms = cuv_loop_now_ms(loop);
    for (int i = 0; i < MAX_USERS; i++) users[i] = (user){.turn.on_turn = on_turn, .left = i < dumps ? 1u << 30 : 0};
}

static void end(void) {
    for (int i = 0; i < MAX_USERS; i++) cuv_link_remove(&users[i].turn.link);
    cuv_bucket_free(bucket);
}

static size_t send_allowed_bytes(user *at) {
    size_t before = at->sent;
    for (size_t count; at->left > 0 && (count = cuv_bucket_allowance(bucket, &at->turn, at->left, now_ms));) {
        cuv_bucket_spend(bucket, &at->turn, count);
        at->left -= count;
        at->sent += count;
    }
    return at->sent - before;
}

// Returns the bytes that all users have sent meanwhile. As on a loop, users run in the order in which they were woken.
static size_t run(uint64_t duration_ms, uint64_t step_ms) {
    size_t total = 0;
    for (uint64_t until = now_ms + duration_ms; now_ms < until;) {
        now_ms += step_ms;
        woken_count = 0;
        cuv_bucket_serve(bucket, now_ms);
        for (int i = 0; i < woken_count; i++) total += send_allowed_bytes(woken[i]);
        for (int i = 0; i < MAX_USERS; i++) total += send_allowed_bytes(&users[i]);
    }
    return total;
}

static void keeps_the_rate_and_shares_it(int dumps, uint64_t step_ms) {
    begin(dumps);
    size_t total = run(10000, step_ms);
    CHECK(total > RATE * 9.9 && total < RATE * 10.1);
    for (int i = 0; i < dumps; i++) CHECK(users[i].sent > total / (size_t)dumps * 0.8);
    CHECK(cuv_bucket_waited_ms(bucket) > 9900);
    end();
}

static void small_messages_do_not_wait_and_larger_ones_take_turns(void) {
    begin(8);
    run(1000, 1);
    for (int query = 0; query < 500; query++) {
        users[8].left = 100;
        run(1, 1);
        CHECK_EQUAL(users[8].left, 0);
        run(10, 1);
    }

    run(40, 1);
    users[8].left = 2 * TURN;
    run(1, 1);
    CHECK_EQUAL(users[8].left, TURN);
    run(40, 1);
    CHECK_EQUAL(users[8].left, 0);
    end();
}

static void idle_time_is_not_saved_up(void) {
    begin(0);
    run(60000, 1000);
    for (int i = 0; i < MAX_USERS; i++) users[i].left = 1 << 20;
    CHECK(run(1000, 1) < RATE * 1.1);
    end();
}

static void lifting_the_limit_ends_all_waits(void) {
    begin(8);
    run(100, 1);
    cuv_bucket_set_rate(bucket, 0);
    run(1, 1);
    for (int i = 0; i < 8; i++) CHECK_EQUAL(users[i].left, 0);
    end();
}

static void all(void *ctx) {
    (void)ctx;
    keeps_the_rate_and_shares_it(1, 1);
    keeps_the_rate_and_shares_it(8, 1);
    keeps_the_rate_and_shares_it(200, 1);
    keeps_the_rate_and_shares_it(1, 25);   // a busy loop
    keeps_the_rate_and_shares_it(8, 25);
    small_messages_do_not_wait_and_larger_ones_take_turns();
    idle_time_is_not_saved_up();
    lifting_the_limit_ends_all_waits();
}

int main(void) {
    loop = loop_up("bucket");
    on_loop(loop, all, NULL);
    loop_down(loop);
    return 0;
}
