// SPDX-License-Identifier: MIT
// This process on a system without systemd, control groups and /proc. libuv reports its statistics.
#include "system.h"

#if !CUV_LINUX
#include <limits.h>
#include <stdlib.h>
#include <uv.h>
#ifdef __APPLE__
#include <malloc/malloc.h>
#else
#include <malloc.h>
#endif

#include "CUV.h"

// Commands that need systemd call this first, and report an error if it returns false.
bool cuv_machine_has_systemd(void) { return false; }

bool cuv_notify_systemd_with_fd(const char *state, int fd) {
    (void)state, (void)fd;
    return false;
}

bool cuv_process_limits(uint64_t *memory, uint32_t *processors) {
    uint64_t total = uv_get_total_memory();
    *memory = total > 1 << 20 ? total : 1 << 20;
    *processors = (uint32_t)cuv_processor_count();
    return true;
}

bool cuv_memory_limit_counts_sockets(void) { return false; }

int cuv_process_executable_path(cuv_item_collector out) {
    char path[PATH_MAX];
    size_t length = sizeof path;
    int error = uv_exepath(path, &length);
    if (error == 0) out.add(out.ctx, path, length);
    return error;
}

uint64_t cuv_process_resident_bytes(void) {
    size_t bytes = 0;
    return uv_resident_set_memory(&bytes) == 0 ? bytes : 0;
}

static void count_item(void *ctx, const void *bytes, size_t count) {
    (void)bytes, (void)count;
    *(uint64_t *)ctx += 1;
}

// The folder also lists the descriptor that reads it.
uint64_t cuv_process_count_descriptors(void) {
    uint64_t count = 0;
    cuv_folder_list("/dev/fd", (cuv_item_collector){count_item, &count});
    return count > 0 ? count - 1 : 0;
}

static uint64_t started_ms;

__attribute__((constructor)) static void record_start(void) { started_ms = cuv_clock_uptime_ms(); }

double cuv_process_age(void) { return (double)(cuv_clock_uptime_ms() - started_ms) / 1000; }

void cuv_trim_heap(void) {
#ifdef __APPLE__
    malloc_zone_pressure_relief(NULL, 0);
#else
    malloc_trim(0);
#endif
}

// The system evicts unused code by itself when memory is short.
void cuv_release_startup_pages(void) { cuv_trim_heap(); }
#endif
