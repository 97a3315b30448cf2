// SPDX-License-Identifier: MIT
// A token bucket with round robin. Loop thread only.
// A user sends in turns of TURN_MS at the bucket's rate. After a turn, it queues behind the others, and the timer gives
// the next turn as soon as there are tokens. Bytes are paid for when they are sent, so the tokens can fall below zero.
// A new user begins with a turn, and one that has not used up its turn in BURST_MS gets a new one. So small messages do
// not wait, and bulk transfers repay the debt. Once the debt is as large as a burst, all users queue.
#include "bucket.h"

#include "buf.h"
#include "cuv_timer.h"
#include "loop_core.h"

enum {
    TURN_MS = 4,
    MIN_TURN = 500,   // in bytes; smaller pieces would be mostly frame and packet headers
    BURST_MS = 40,    // a loop that wakes this late still reaches the rate
    CREDIT_MS = 10000,
};

struct cuv_bucket {
    cuv_loop *loop;
    cuv_timer *timer;     // armed while users wait
    cuv_link queue;
    double rate;          // bytes per millisecond; 0: no limit
    double tokens;        // bytes
    double burst;         // the most tokens, and the debt at which turns end early
    size_t turn_bytes;
    uint64_t refilled_ms;
    uint64_t waited_ms;
};

static void refill(cuv_bucket *bucket, uint64_t now_ms) {
    uint64_t elapsed_ms = now_ms - bucket->refilled_ms;
    bucket->refilled_ms = now_ms;
    if (!cuv_list_is_empty(&bucket->queue)) bucket->waited_ms += elapsed_ms;

    bucket->tokens += bucket->rate * (double)elapsed_ms;
    if (bucket->tokens > bucket->burst) bucket->tokens = bucket->burst;
}

static void begin_turn(cuv_turn *turn, uint64_t now_ms) {
    turn->used = 0;
    turn->began_ms = now_ms;
}

bool cuv_bucket_has_limit(const cuv_bucket *bucket) { return bucket->rate > 0; }

size_t cuv_bucket_allowance(cuv_bucket *bucket, cuv_turn *turn, size_t wanted, uint64_t now_ms) {
    if (turn->link.next) return 0;
    if (bucket->rate == 0 || wanted == 0) return wanted;

    refill(bucket, now_ms);
    bool is_used_up = turn->used >= bucket->turn_bytes;
    bool is_uncontended = bucket->tokens > 0 && cuv_list_is_empty(&bucket->queue);
    if (is_used_up ? is_uncontended : now_ms - turn->began_ms >= BURST_MS) begin_turn(turn, now_ms);
    if (turn->used < bucket->turn_bytes && bucket->tokens > -bucket->burst)
        return cuv_smaller(wanted, bucket->turn_bytes - turn->used);

    turn->wanted = wanted;
    cuv_list_add(&bucket->queue, &turn->link);
    if (!cuv_timer_is_armed(bucket->timer)) cuv_timer_arm(bucket->timer, 1);
    return 0;
}

bool cuv_bucket_has_credit(cuv_bucket *bucket, uint64_t now_ms) {
    refill(bucket, now_ms);
    return bucket->tokens >= -CREDIT_MS * bucket->rate;
}

void cuv_bucket_spend(cuv_bucket *bucket, cuv_turn *turn, size_t count) {
    if (bucket->rate == 0) return;
    turn->used += count;
    bucket->tokens -= (double)count;
}

uint64_t cuv_bucket_serve(cuv_bucket *bucket, uint64_t now_ms) {
    refill(bucket, now_ms);

    double left = bucket->tokens;
    while (!cuv_list_is_empty(&bucket->queue)) {
        if (bucket->rate > 0 && left <= 0) return 1 + (uint64_t)(-left / bucket->rate);
        cuv_turn *turn = CUV_CONTAINER(bucket->queue.next, cuv_turn, link);
        cuv_link_remove(&turn->link);
        left -= (double)cuv_smaller(turn->wanted, bucket->turn_bytes);
        begin_turn(turn, now_ms);
        turn->on_turn(turn);
    }
    return 0;
}

static void on_timer(void *ctx) {
    cuv_bucket *bucket = ctx;
    uint64_t delay_ms = cuv_bucket_serve(bucket, cuv_loop_now_ms(bucket->loop));
    if (delay_ms > 0) cuv_timer_arm(bucket->timer, delay_ms);
}

cuv_bucket *cuv_bucket_new(cuv_loop *loop) {
    cuv_bucket *bucket = cuv_object_take(loop, sizeof *bucket);
    if (!bucket) return NULL;

    bucket->loop = loop;
    cuv_list_init(&bucket->queue);
    bucket->timer = cuv_timer_new(loop, on_timer, bucket);
    if (bucket->timer) return bucket;
    cuv_bucket_free(bucket);
    return NULL;
}

void cuv_bucket_free(cuv_bucket *bucket) {
    CUV_ASSERT(cuv_list_is_empty(&bucket->queue));
    cuv_timer_free(&bucket->timer);
    cuv_object_give(bucket->loop, bucket, sizeof *bucket);
}

void cuv_bucket_set_rate(cuv_bucket *bucket, uint64_t bytes_per_second) {
    refill(bucket, cuv_loop_now_ms(bucket->loop));
    bucket->rate = (double)bytes_per_second / 1000;
    bucket->turn_bytes = bucket->rate * TURN_MS > MIN_TURN ? (size_t)(bucket->rate * TURN_MS) : MIN_TURN;
    bucket->burst = bucket->rate * BURST_MS > MIN_TURN ? bucket->rate * BURST_MS : MIN_TURN;

    // A debt from a high rate would take long to repay at a low one.
    bucket->tokens = 0;
    if (!cuv_list_is_empty(&bucket->queue)) cuv_timer_arm(bucket->timer, 1);
}

void cuv_bucket_charge(cuv_bucket *bucket, size_t count) {
    if (bucket->rate == 0) return;
    refill(bucket, cuv_loop_now_ms(bucket->loop));
    if (bucket->tokens > -1000 * bucket->rate) bucket->tokens -= (double)count;
}

uint64_t cuv_bucket_waited_ms(const cuv_bucket *bucket) { return bucket->waited_ms; }
