// SPDX-License-Identifier: MIT
// For LD_PRELOAD: moves the wall clock, and stops it or the monotonic clock. The file CLOCK_AHEAD has the settings,
// which may change at any time. Test only.
#define _GNU_SOURCE 1
#include <fcntl.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define NS_PER_S 1000000000

static volatile struct {
    int64_t ahead_s;           // added to the wall clock
    int64_t wall_stop_ns;      // the wall clock does not pass this time; 0: it runs
    int64_t monotonic_stop_ns; // the same for the monotonic clock
} *settings;

__attribute__((constructor)) static void begin(void) {
    const char *path = getenv("CLOCK_AHEAD");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    void *page = file < 0 ? MAP_FAILED : mmap(NULL, sizeof *settings, PROT_READ, MAP_SHARED, file, 0);
    if (page != MAP_FAILED) settings = page;
    if (file >= 0) close(file);
}

static int64_t stopped_at(int64_t stop, int64_t now) { return stop != 0 && stop < now ? stop : now; }

// The process may have read a later time while the test was writing the stop.
static int64_t never_backward(int64_t now) {
    static _Atomic int64_t latest;
    int64_t seen = atomic_load(&latest);
    while (seen < now) {
        if (atomic_compare_exchange_weak(&latest, &seen, now)) return now;
    }
    return seen;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = (int)syscall(SYS_clock_gettime, clock, time);
    if (result != 0 || !settings) return result;

    int64_t now = (int64_t)time->tv_sec * NS_PER_S + time->tv_nsec;
    if (clock == CLOCK_REALTIME) {
        now = stopped_at(settings->wall_stop_ns, now);
    } else if (clock == CLOCK_MONOTONIC || clock == CLOCK_MONOTONIC_COARSE) {
        now = never_backward(stopped_at(settings->monotonic_stop_ns, now));
    }

    time->tv_sec = now / NS_PER_S;
    time->tv_nsec = now % NS_PER_S;
    if (clock == CLOCK_REALTIME) time->tv_sec += settings->ahead_s;
    return 0;
}

// Dispatch computes the deadline of a semaphore from the clock above, but the kernel compares it with the real one.
int sem_timedwait(sem_t *semaphore, const struct timespec *deadline) {
    struct timespec real = *deadline;
    if (settings) {
        struct timespec shown, now;
        clock_gettime(CLOCK_REALTIME, &shown);
        syscall(SYS_clock_gettime, CLOCK_REALTIME, &now);
        int64_t shift_ns = (int64_t)(now.tv_nsec - shown.tv_nsec) + real.tv_nsec + NS_PER_S;
        real.tv_sec += now.tv_sec - shown.tv_sec + shift_ns / NS_PER_S - 1;
        real.tv_nsec = shift_ns % NS_PER_S;
    }
    return sem_clockwait(semaphore, CLOCK_REALTIME, &real);
}
