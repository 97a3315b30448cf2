// SPDX-License-Identifier: MIT
// Allocates OpenSSL's buffers for records and handshakes in two regions of equal slots. Everything else comes from the
// heap. Freed slots return their memory to the system, except for a few. Any thread.
#ifndef _GNU_SOURCE
#define _GNU_SOURCE 1   // MAP_NORESERVE
#endif
#include "tls_memory.h"

#include <openssl/crypto.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

enum { SLOTS = 64 * 1024 };   // in each region
enum { WARM = 64 };           // maximum number of free slots that keep their memory

typedef struct slot_region {
    size_t smallest;          // smaller allocations use the heap
    size_t size;              // of a slot; set_up rounds it up to whole pages
    pthread_mutex_t lock;
    uint8_t *bytes;           // NULL if the region is not used
    uint32_t *free;           // a stack of free slots; the first `cold` have returned their memory
    uint32_t count;
    uint32_t cold;
    uint32_t used;            // slots that were ever taken
} slot_region;

// The output buffer of a handshake, and a record with its overhead.
static slot_region regions[] = {
    {.smallest = 2049, .size = 4 * 1024, .lock = PTHREAD_MUTEX_INITIALIZER},
    {.smallest = 16 * 1024, .size = 24 * 1024, .lock = PTHREAD_MUTEX_INITIALIZER},
};
enum { REGIONS = sizeof regions / sizeof *regions };

static slot_region *region_of(const void *memory) {
    const uint8_t *at = memory;
    for (int i = 0; i < REGIONS; i++) {
        slot_region *region = &regions[i];
        if (region->bytes && at >= region->bytes && at < region->bytes + region->size * SLOTS) return region;
    }
    return NULL;
}

static slot_region *region_for(size_t size) {
    for (int i = 0; i < REGIONS; i++) {
        if (size >= regions[i].smallest && size <= regions[i].size) return regions[i].bytes ? &regions[i] : NULL;
    }
    return NULL;
}

// Returns NULL if no slot is free.
static void *take_slot(slot_region *region) {
    pthread_mutex_lock(&region->lock);
    uint32_t index = SLOTS;
    if (region->count > 0) index = region->free[--region->count];
    else if (region->used < SLOTS) index = region->used++;
    if (region->cold > region->count) region->cold = region->count;
    pthread_mutex_unlock(&region->lock);
    return index < SLOTS ? region->bytes + index * region->size : NULL;
}

// Returns the memory of all but `warm` free slots. The caller holds the lock.
static void cool(slot_region *region, uint32_t warm) {
    while (region->count - region->cold > warm)
        madvise(region->bytes + region->free[region->cold++] * region->size, region->size, MADV_DONTNEED);
}

void cuv_tls_memory_trim(void) {
    for (int i = 0; i < REGIONS; i++) {
        pthread_mutex_lock(&regions[i].lock);
        cool(&regions[i], 0);
        pthread_mutex_unlock(&regions[i].lock);
    }
}

static void give_slot(slot_region *region, void *memory) {
    pthread_mutex_lock(&region->lock);
    region->free[region->count++] = (uint32_t)((size_t)((uint8_t *)memory - region->bytes) / region->size);
    cool(region, WARM);
    pthread_mutex_unlock(&region->lock);
}

static void *take(size_t size, const char *file, int line) {
    (void)file;
    (void)line;
    slot_region *region = region_for(size);
    void *memory = region ? take_slot(region) : NULL;
    return memory ? memory : malloc(size);
}

static void give(void *memory, const char *file, int line) {
    (void)file;
    (void)line;
    slot_region *region = region_of(memory);
    if (region) give_slot(region, memory);
    else free(memory);
}

static void *resize(void *memory, size_t size, const char *file, int line) {
    if (!memory) return take(size, file, line);
    if (size == 0) {
        give(memory, file, line);
        return NULL;
    }
    slot_region *region = region_of(memory);
    if (!region) return realloc(memory, size);
    if (size <= region->size) return memory;
    void *larger = take(size, file, line);
    if (!larger) return NULL;
    memcpy(larger, memory, region->size);
    give_slot(region, memory);
    return larger;
}

static void *reserve(size_t size) {
    void *memory = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    return memory == MAP_FAILED ? NULL : memory;
}

static bool is_ours;

// Runs before main, because both calls must come before all other use of OpenSSL. Threads may still use it while the
// process exits, so it must not free its locks then.
__attribute__((constructor(101))) static void claim(void) {
    is_ours = CRYPTO_set_mem_functions(take, resize, give) == 1;
    OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, NULL);
}

// Reserves about 2 GiB of address space, but no memory. madvise works on whole pages, so no two slots may share one.
// A buffer that is smaller than a page would waste the rest of it, and stays in the heap.
static void set_up(void) {
    if (!is_ours) return;
    const size_t page = (size_t)getpagesize();
    for (int i = 0; i < REGIONS; i++) {
        slot_region *region = &regions[i];
        if (region->size < page) continue;

        region->size = (region->size + page - 1) / page * page;
        region->free = reserve(SLOTS * sizeof *region->free);
        if (region->free) region->bytes = reserve(region->size * SLOTS);
    }
}

void cuv_tls_memory_prepare(void) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, set_up);
}
