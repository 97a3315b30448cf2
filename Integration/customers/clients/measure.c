// SPDX-License-Identifier: MIT
// Measures a dial with its first round trip, and a download of random bytes.
// Usage: measure serve|ask HOST PORT. `ask` prints the figures as JSON.
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum { DIALS = 301, BLOCK = 1 << 20, BLOCKS = 500 };
static char block[BLOCK];

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (double)time.tv_sec + (double)time.tv_nsec / 1e9;
}

static int serve(const struct addrinfo *at) {
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    if (bind(listener, at->ai_addr, at->ai_addrlen) || listen(listener, 64)) return 1;
    for (int i = 0; i < BLOCK; i++) block[i] = (char)random();
    for (char wish;;) {
        int fd = accept(listener, NULL, NULL);
        if (read(fd, &wish, 1) == 1) {
            for (int i = 0; i < (wish == 'l' ? BLOCKS : 1); i++) send(fd, block, wish == 'l' ? BLOCK : 1, MSG_NOSIGNAL);
        }
        close(fd);
    }
}

// Returns the seconds until the last byte of the answer.
static double fetch(const struct addrinfo *at, const char *wish, long size) {
    double start = now();
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    if (connect(fd, at->ai_addr, at->ai_addrlen) || write(fd, wish, 1) != 1) exit(1);
    for (long count; size > 0; size -= count) {
        if ((count = read(fd, block, BLOCK)) <= 0) exit(1);
    }
    double seconds = now() - start;
    close(fd);
    return seconds;
}

static int compare(const void *one, const void *other) { return *(double *)one < *(double *)other ? -1 : 1; }

int main(int count, char **words) {
    struct addrinfo *at, hints = {.ai_family = AF_INET, .ai_socktype = SOCK_STREAM};
    if (count != 4 || getaddrinfo(words[2], words[3], &hints, &at)) return 2;
    if (strcmp(words[1], "serve") == 0) return serve(at);

    double dials[DIALS];
    for (int i = 0; i < DIALS; i++) dials[i] = fetch(at, "s", 1);
    qsort(dials, DIALS, sizeof *dials, compare);
    double rate = (double)BLOCK * BLOCKS / fetch(at, "l", (long)BLOCK * BLOCKS);
    printf("{\"dial_ms\": %.3f, \"mb_per_s\": %.0f}\n", dials[DIALS / 2] * 1000, rate / 1e6);
}
