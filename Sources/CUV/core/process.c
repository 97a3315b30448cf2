// SPDX-License-Identifier: MIT
// Functions for the process: its arguments, signals and limits. Any thread, unless noted.
#include "CUV.h"

#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <sys/resource.h>
#include <unistd.h>
#include <uv.h>

#include "loop_uv.h"
#include "net/tcp.h"
#include "system/system.h"
#include "tls/tls_memory.h"

static void ignore_sigpipe(void) {
    struct sigaction now;
    if (sigaction(SIGPIPE, NULL, &now) == 0 && now.sa_handler == SIG_DFL) signal(SIGPIPE, SIG_IGN);
}

// The default limit of open files suits select(), and is only about a hundredth of the hard limit.
static void raise_descriptor_limit(void) {
    struct rlimit limit;
    if (getrlimit(RLIMIT_NOFILE, &limit) < 0 || limit.rlim_cur == limit.rlim_max) return;
    // Darwin reports no maximum, but refuses more than kern.maxfilesperproc.
    rlim_t current = limit.rlim_cur;
    limit.rlim_cur = limit.rlim_max == RLIM_INFINITY ? 1 << 20 : limit.rlim_max;
    while (limit.rlim_cur > current && setrlimit(RLIMIT_NOFILE, &limit) < 0) limit.rlim_cur /= 2;
}

// The cached RLIMIT_NOFILE, which saves a system call for each connection; 0: not read yet.
static _Atomic int descriptor_limit;

int cuv_usable_descriptors(int shares) {
    int all = atomic_load_explicit(&descriptor_limit, memory_order_relaxed);
    if (all == 0) {
        struct rlimit limit;
        all = getrlimit(RLIMIT_NOFILE, &limit) < 0 || limit.rlim_cur > 1 << 30 ? 1 << 30 : (int)limit.rlim_cur;
        atomic_store_explicit(&descriptor_limit, all, memory_order_relaxed);
    }

    int share = all / 32;
    if (share < 8) share = 8;
    if (share > 256) share = 256;
    return all - shares * share;
}

int cuv_check_dial_descriptor(int fd) {
    if (fd < cuv_usable_descriptors(1)) return fd;
    close(fd);
    return UV_EMFILE;
}

static char **arguments;

// The C library passes the arguments of main to constructors too. Swift would read them from /proc, which minimal
// containers and chroots lack.
__attribute__((constructor)) static void save_arguments(int count, char **values) {
    (void)count;
    arguments = values;
}

char **cuv_process_arguments(void) {
    return arguments;
}

void cuv_prepare_process(void) {
    ignore_sigpipe();
    raise_descriptor_limit();
    atomic_store_explicit(&descriptor_limit, 0, memory_order_relaxed);
    cuv_tls_memory_prepare();
}

void cuv_notify_manager(const char *state) { cuv_notify_systemd_with_fd(state, -1); }

// Signals on a loop, with libuv, which supports several loops and several watchers for one signal. Loop thread only.
typedef struct cuv_signal {
    uv_signal_t handle;
    cuv_loop *loop;
    void (*on_signal)(void *ctx, int number);
    void *ctx;
} signal_watcher;

static void on_signal_delivered(uv_signal_t *handle, int number) {
    signal_watcher *signal = handle->data;
    signal->on_signal(signal->ctx, number);
}

static void on_closed(uv_handle_t *handle) {
    signal_watcher *signal = handle->data;
    signal->loop->signals--;
    cuv_object_give(signal->loop, signal, sizeof *signal);
}

// The loop's counters do not include signal watchers, but the loop does not end while there is one.
cuv_signal *cuv_signal_watch(
    cuv_loop *loop, int number, void (*on_signal)(void *ctx, int number), void *ctx, int *error) {
    signal_watcher *signal = cuv_object_take(loop, sizeof *signal);
    *error = CUV_E_NO_MEMORY;
    if (!signal) return NULL;

    signal->loop = loop;
    signal->on_signal = on_signal;
    signal->ctx = ctx;
    *error = uv_signal_init(&loop->uv, &signal->handle);
    if (*error < 0) {
        cuv_object_give(loop, signal, sizeof *signal);
        return NULL;
    }

    signal->handle.data = signal;
    loop->signals++;
    *error = uv_signal_start(&signal->handle, on_signal_delivered, number);
    if (*error == 0) return signal;

    uv_close((uv_handle_t *)&signal->handle, on_closed);
    return NULL;
}

// When the last watcher of a signal stops, libuv restores the default action. A second SIGTERM would then kill a
// process that is about to exit with 0. So each signal keeps one watcher, on a loop that never runs.
static void keep_handler(int number) {
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static uv_signal_t kept[NSIG];

    pthread_mutex_lock(&lock);
    uv_loop_t *idle = uv_default_loop();
    if (idle && !kept[number].loop && uv_signal_init(idle, &kept[number]) == 0) {
        uv_signal_start(&kept[number], on_signal_delivered, number);
    }
    pthread_mutex_unlock(&lock);
}

void cuv_signal_free(cuv_signal *signal) {
    keep_handler(signal->handle.signum);
    uv_close((uv_handle_t *)&signal->handle, on_closed);
}
