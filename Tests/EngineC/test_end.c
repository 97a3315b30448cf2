// SPDX-License-Identifier: MIT
// The end of a loop: cuv_loop_at_end runs after everything that can still call its owner, and a thread that comes late
// with a post is refused.
#include "check.h"

typedef struct state {
    cuv_loop *loop;
    cuv_timer *timer;
    int answers;       // of lookups
    bool is_released;
} state;

static void on_resolved(void *ctx, int status, const cuv_address *addresses, size_t count) {
    (void)addresses, (void)count;
    state *s = ctx;
    CHECK(!s->is_released);
    CHECK_EQUAL(status, CUV_E_CLOSED);
    s->answers++;
}

static void on_fire(void *ctx) {
    (void)ctx;
    CHECK(false);
}

static void release(void *ctx) {
    state *s = ctx;
    CHECK_EQUAL(s->answers, 1);
    s->is_released = true;
    cuv_timer_free(&s->timer);
}

// The lookup cannot finish before the loop is asked to stop, because that happens in the same loop turn.
static void begin(void *ctx) {
    state *s = ctx;
    int error = 0;
    s->timer = cuv_timer_new(s->loop, on_fire, s);
    cuv_timer_arm(s->timer, 60000);
    CHECK(cuv_resolve(s->loop, "piko.invalid", 1, on_resolved, s, &error));
    cuv_loop_at_end(s->loop, release, s);
    cuv_loop_stop(s->loop);
}

static void never(void *ctx) {
    (void)ctx;
    CHECK(false);
}

int main(void) {
    state s = {.loop = loop_up("end")};
    CHECK_EQUAL(cuv_loop_post(s.loop, begin, &s), 0);
    cuv_counts last;
    cuv_loop_wait(s.loop, &last);
    CHECK(s.is_released);
    CHECK_EQUAL(last.timers, 0);
    CHECK_EQUAL(cuv_loop_post(s.loop, never, NULL), CUV_E_CLOSED);
    cuv_loop_free(s.loop);

    // A loop on which there is nothing at all.
    s = (state){.loop = cuv_loop_create(&(int){0}), .answers = 1};
    cuv_loop_at_end(s.loop, release, &s);
    CHECK_EQUAL(cuv_loop_start(s.loop, "empty"), 0);
    cuv_loop_stop(s.loop);
    loop_join(s.loop, NULL);
    CHECK(s.is_released);
    return 0;
}
