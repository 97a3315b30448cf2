// SPDX-License-Identifier: MIT
// The loop: its thread, its iterations and its end. cuv_loop_create and cuv_loop_wait run on the caller's thread, the
// rest on the loop's own, unless cuv_loop.h says "Any thread". The loop does not know the objects on it, only their
// number. It ends when it was asked to stop and no object is left.
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <uv.h>

#include "cuv_process.h"
#include "loop_uv.h"
#include "system/system.h"

static _Thread_local cuv_loop *current;

/// Maximum number of times that hooks run at one point of the iteration. If hooks are still scheduled then, they run
/// after a poll that does not block.
enum { HOOK_ROUNDS = 8 };

// Runs the hooks that are in the list now, in order. It first moves them to a local list, so that a hook can cancel
// another one, and hooks that are added meanwhile wait for the next round.
static void run_hook_list(cuv_link *list) {
    if (cuv_list_is_empty(list)) return;
    cuv_link round = *list;
    round.next->previous = &round;
    round.previous->next = &round;
    cuv_list_init(list);
    while (!cuv_list_is_empty(&round)) {
        cuv_hook *hook = CUV_CONTAINER(round.next, cuv_hook, link);
        cuv_hook_cancel(hook);
        hook->run(hook);
    }
}

// Runs one expensive hook, such as a step of a TLS handshake. Work in progress gets two of three iterations, so that it
// does not pile up. New work gets the third.
static void run_expensive_hook(cuv_loop *loop) {
    bool new_first = loop->turn % 3 == 0 || cuv_list_is_empty(&loop->begun_turns);
    cuv_link *list = new_first && !cuv_list_is_empty(&loop->turns) ? &loop->turns : &loop->begun_turns;
    if (cuv_list_is_empty(list)) return;
    cuv_hook *hook = CUV_CONTAINER(list->next, cuv_hook, link);
    cuv_hook_cancel(hook);
    hook->run(hook);
}

// An active idle handle keeps libuv's poll from blocking. It has nothing else to do.
static void on_idle(uv_idle_t *idle) {
    (void)idle;
}

static bool has_only_timers(const cuv_loop *loop) {
    const cuv_counts *c = &loop->counts;
    int64_t sockets = c->connections + c->listeners + c->datagrams;
    int64_t streams = c->tls + c->websockets + c->sessions + c->streams + c->resumables;
    return sockets + streams + c->flows + c->requests + loop->signals == 0;
}

static void on_final_hook(cuv_hook *hook) {
    cuv_loop *loop = CUV_CONTAINER(hook, cuv_loop, last);
    void (*fn)(void *ctx) = loop->last_fn;
    loop->last_fn = NULL;
    fn(loop->last_ctx);
}

void cuv_loop_at_end(cuv_loop *loop, void (*fn)(void *ctx), void *ctx) {
    loop->last_fn = fn;
    loop->last_ctx = ctx;
}

// Closes the loop's own handles when the loop was asked to stop, no object is left on it and the mailbox could be
// closed.
static void end_if_done(cuv_loop *loop) {
    if (loop->ended || !atomic_load_explicit(&loop->stopping, memory_order_acquire)) return;
    if (!has_only_timers(loop) || !cuv_list_is_empty(&loop->soon) || !cuv_list_is_empty(&loop->flush)) return;

    if (loop->last_fn) {
        cuv_loop_soon(loop, &loop->last);
        uv_idle_start(&loop->idle, on_idle);
        return;
    }
    if (loop->counts.timers > 0 || !cuv_mailbox_close(&loop->mailbox)) return;

    loop->ended = true;
    uv_close((uv_handle_t *)&loop->wake, NULL);
    uv_close((uv_handle_t *)&loop->prepare, NULL);
    uv_close((uv_handle_t *)&loop->check, NULL);
    uv_close((uv_handle_t *)&loop->idle, NULL);
    uv_close((uv_handle_t *)&loop->closing_timer, NULL);
    uv_close((uv_handle_t *)&loop->claim_timer, NULL);
    uv_close((uv_handle_t *)&loop->pool.quiet_timer, NULL);
}

static void run_hooks(cuv_loop *loop) {
    bool waiting = true;
    for (int round = 0; waiting && round < HOOK_ROUNDS; round++) {
        run_hook_list(&loop->soon);
        bool last = round == HOOK_ROUNDS - 1;
        if (last || cuv_list_is_empty(&loop->soon)) run_hook_list(&loop->flush);
        waiting = !cuv_list_is_empty(&loop->soon) || !cuv_list_is_empty(&loop->flush);
    }

    run_hook_list(&loop->before_write);
    if (loop->ended) return;

    bool has_turns = !cuv_list_is_empty(&loop->turns) || !cuv_list_is_empty(&loop->begun_turns);
    if (waiting || has_turns) uv_idle_start(&loop->idle, on_idle);
    else uv_idle_stop(&loop->idle);
    end_if_done(loop);
}

static void on_prepare(uv_prepare_t *prepare) {
    cuv_loop *loop = prepare->data;
    run_hooks(loop);
    if (!loop->ended) cuv_pool_schedule_trim(&loop->pool);
    loop->turn++;
}

static void on_check(uv_check_t *check) {
    run_expensive_hook(check->data);
    run_hooks(check->data);
}

static void on_wake(uv_async_t *wake) {
    cuv_loop *loop = wake->data;
    cuv_mailbox_run(&loop->mailbox);
}

static void on_drain_mailbox(cuv_hook *hook) {
    cuv_mailbox_run(&CUV_CONTAINER(hook, cuv_loop, drain_mailbox)->mailbox);
}

static int init_handles(cuv_loop *loop) {
    uv_prepare_init(&loop->uv, &loop->prepare);
    uv_check_init(&loop->uv, &loop->check);
    uv_idle_init(&loop->uv, &loop->idle);
    uv_timer_init(&loop->uv, &loop->closing_timer);

    loop->prepare.data = loop;
    loop->check.data = loop;
    loop->wake.data = loop;
    loop->uv.data = loop;
    loop->closing_timer.data = loop;
    uv_timer_init(&loop->uv, &loop->claim_timer);
    loop->claim_timer.data = loop;
    uv_timer_init(&loop->uv, &loop->pool.quiet_timer);

    uv_prepare_start(&loop->prepare, on_prepare);
    uv_check_start(&loop->check, on_check);
    uv_unref((uv_handle_t *)&loop->prepare);
    uv_unref((uv_handle_t *)&loop->check);
    return 0;
}

static void free_buffers(cuv_loop *loop) {
    cuv_pool_clear(&loop->pool);
    free(loop->scratch);
    free(loop->udp);
    if (loop->codec) loop->free_codec(loop->codec);
    loop->codec = NULL;
    loop->scratch = NULL;
    loop->udp = NULL;
}

// With its first loop, libuv opens a pipe for signals, and ends the process if it cannot. So this checks that there are
// descriptors for the pipe and for the loop itself.
static int check_descriptors(void) {
    int open[4], count = 0;
    while (count < 4 && (open[count] = fcntl(STDERR_FILENO, F_DUPFD_CLOEXEC, 0)) >= 0) count++;
    int error = count < 4 ? -errno : 0;
    while (count > 0) close(open[--count]);
    return error == -EBADF ? 0 : error;
}

// The async handle is initialized first, because only it can fail. After a failure, no other handle has to be closed.
static int init_loop(cuv_loop *loop) {
    int error = check_descriptors();
    if (error == 0) error = uv_loop_init(&loop->uv);
    if (error < 0) return error;

    error = cuv_mailbox_init(&loop->mailbox);
    if (error == 0) {
        error = uv_async_init(&loop->uv, &loop->wake, on_wake);
        if (error == 0) return init_handles(loop);
        cuv_mailbox_free(&loop->mailbox);
    }

    uv_loop_close(&loop->uv);
    return error;
}

cuv_loop *cuv_loop_create(int *error) {
    cuv_loop *loop = calloc(1, sizeof *loop);
    *error = UV_ENOMEM;
    if (!loop) return NULL;

    cuv_link *lists[] = {&loop->soon,    &loop->flush, &loop->turns,  &loop->begun_turns,
                         &loop->at_stop, &loop->claims, &loop->closing, &loop->before_write};
    for (size_t i = 0; i < sizeof lists / sizeof *lists; i++) cuv_list_init(lists[i]);
    loop->drain_mailbox.run = on_drain_mailbox;
    loop->last.run = on_final_hook;

    loop->scratch = cuv_scratch_new();
    *error = loop->scratch ? init_loop(loop) : UV_ENOMEM;
    if (*error == 0) return loop;

    free_buffers(loop);
    free(loop);
    return NULL;
}

static void run_loop(cuv_loop *loop) {
    current = loop;
    uv_run(&loop->uv, UV_RUN_DEFAULT);
    current = NULL;
}

static void *run_thread(void *argument) {
    cuv_loop *loop = argument;
    // A write to a closed connection sends SIGPIPE to the writing thread, which would kill the process. Blocked, the
    // write returns an error instead, and the rest of the process keeps its own handling of the signal.
    cuv_signal_set_blocked(SIGPIPE, true);
    cuv_name_thread(loop->name);
    run_loop(loop);
    return NULL;
}

int cuv_loop_start(cuv_loop *loop, const char *name) {
    strncpy(loop->name, name, sizeof loop->name - 1);

    // Darwin gives a thread only 512 KiB of stack. Use 8 MiB, as Linux does.
    pthread_attr_t attributes;
    size_t stack = 0;
    pthread_attr_init(&attributes);
    pthread_attr_getstacksize(&attributes, &stack);
    if (stack < 1 << 20) pthread_attr_setstacksize(&attributes, 8 << 20);

    int error = pthread_create(&loop->thread, &attributes, run_thread, loop);
    pthread_attr_destroy(&attributes);
    loop->started = error == 0;
    return -error;
}

static void on_stop(void *ctx) {
    cuv_loop *loop = ctx;
    run_hook_list(&loop->at_stop);
}

void cuv_loop_stop(cuv_loop *loop) {
    atomic_store_explicit(&loop->stopping, true, memory_order_release);
    cuv_loop_post(loop, on_stop, loop);
}

void cuv_loop_wait(cuv_loop *loop, cuv_counts *last) {
    if (loop->started) {
        pthread_join(loop->thread, NULL);
    } else {
        cuv_loop_stop(loop);
        run_loop(loop);
    }
    if (last) *last = loop->counts;
    uv_loop_close(&loop->uv);
    free_buffers(loop);
    loop->is_over = true;
}

void cuv_loop_free(cuv_loop *loop) {
    if (!loop->is_over) return;
    cuv_mailbox_free(&loop->mailbox);
    free(loop);
}

int cuv_loop_post(cuv_loop *loop, void (*fn)(void *ctx), void *ctx) {
    int answer = cuv_mailbox_post(&loop->mailbox, fn, ctx);
    if (answer != CUV_POST_WAKE) return answer;
    if (current == loop) cuv_loop_soon(loop, &loop->drain_mailbox);
    else uv_async_send(&loop->wake);
    cuv_mailbox_unlock(&loop->mailbox);
    return 0;
}

void cuv_loop_soon(cuv_loop *loop, cuv_hook *hook) { cuv_list_add(&loop->soon, &hook->link); }
void cuv_loop_flush(cuv_loop *loop, cuv_hook *hook) { cuv_list_add(&loop->flush, &hook->link); }

typedef struct deferred_call {
    cuv_hook hook;
    cuv_loop *loop;
    void (*fn)(void *ctx);
    void *ctx;
} deferred_call;

static void run_deferred(cuv_hook *hook) {
    deferred_call *call = CUV_CONTAINER(hook, deferred_call, hook);
    call->fn(call->ctx);
    cuv_object_give(call->loop, call, sizeof *call);
}

static bool defer_call(cuv_loop *loop, cuv_link *list, void (*fn)(void *ctx), void *ctx) {
    deferred_call *call = cuv_object_take(loop, sizeof *call);
    if (!call) return false;
    *call = (deferred_call){.hook.run = run_deferred, .loop = loop, .fn = fn, .ctx = ctx};
    cuv_list_add(list, &call->hook.link);
    return true;
}

bool cuv_loop_defer(cuv_loop *loop, void (*fn)(void *ctx), void *ctx) {
    return defer_call(loop, &loop->flush, fn, ctx);
}

bool cuv_loop_before_write(cuv_loop *loop, void (*fn)(void *ctx), void *ctx) {
    return defer_call(loop, &loop->before_write, fn, ctx);
}

void cuv_loop_will_write(cuv_loop *loop) { run_hook_list(&loop->before_write); }

void cuv_loop_schedule_expensive(cuv_loop *loop, cuv_hook *hook, bool begun) {
    cuv_list_add(begun ? &loop->begun_turns : &loop->turns, &hook->link);
}
bool cuv_loop_turn_is_free(const cuv_loop *loop) { return cuv_list_is_empty(&loop->turns); }

bool cuv_loop_is_current(const cuv_loop *loop) { return current == loop; }
bool cuv_loop_is_stopping(const cuv_loop *loop) { return atomic_load_explicit(&loop->stopping, memory_order_relaxed); }
uint64_t cuv_loop_now_ms(const cuv_loop *loop) { return uv_now(&loop->uv); }
uint64_t cuv_now_ns(void) { return uv_hrtime(); }
cuv_counts cuv_loop_counts(const cuv_loop *loop) { return loop->counts; }
cuv_counts *cuv_loop_tally(cuv_loop *loop) { return &loop->counts; }
