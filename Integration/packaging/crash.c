// SPDX-License-Identifier: MIT
// Crashes in the way that its argument names. test_crash.py links it with scripts/static/program.c.
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

// The frame leads to a page that cannot be read.
static void *damage_frame(void *guard) {
    *(void *volatile *)__builtin_frame_address(0) = guard;
    *(volatile int *)0 = 0;
    return NULL;
}

static void fail_here(const char *how) {
    if (strcmp(how, "abort") == 0) abort();
    if (strcmp(how, "null") == 0) *(volatile int *)0 = 0;

    enum { STACK = 256 * 1024 };
    char *stack = mmap(NULL, 2 * STACK, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    mprotect(stack + STACK, STACK, PROT_NONE);
    pthread_attr_t attributes;
    pthread_attr_init(&attributes);
    pthread_attr_setstack(&attributes, stack, STACK);
    pthread_t thread;
    pthread_create(&thread, &attributes, damage_frame, stack + STACK);
    pthread_join(thread, NULL);
}

static void descend(const char *how, int depth) {
    if (depth > 0) descend(how, depth - 1);
    else fail_here(how);
}

int main(int count, char **words) { descend(words[count - 1], 100); }
