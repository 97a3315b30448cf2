// SPDX-License-Identifier: MIT
// A link between two network namespaces that delays and loses packets, for Benchmarks/bench/link.py. It makes the TUN
// device "far" in each namespace. Needs root.
// Usage: lossy_link NAMESPACE NAMESPACE DELAY-MS LOSS-PERCENT MBIT-PER-SECOND [no-udp] [queue=MS]
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <netinet/in.h>
#include <poll.h>
#include <sched.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

enum { SLOTS = 8192, IP_PROTOCOL = 9 };

typedef struct packet {
    uint64_t due;
    size_t count;
    uint8_t bytes[1500];
} packet;

typedef struct direction {
    packet packets[SLOTS];
    unsigned first, last;
    uint64_t free_at;   // when the line has sent all packets
} direction;

static direction directions[2];
static double delay_ns, loss, mbit, queue_ms = 25;
static bool drops_udp;

static uint64_t now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (uint64_t)time.tv_sec * 1000000000 + (uint64_t)time.tv_nsec;
}

static int device_in(const char *space) {
    char path[256];
    snprintf(path, sizeof path, "/run/netns/%s", space);
    struct ifreq request = {.ifr_name = "far", .ifr_flags = IFF_TUN | IFF_NO_PI};
    int fd = setns(open(path, O_RDONLY), CLONE_NEWNET) < 0 ? -1 : open("/dev/net/tun", O_RDWR | O_NONBLOCK);
    if (fd >= 0 && ioctl(fd, TUNSETIFF, &request) == 0) return fd;
    perror(space);
    exit(1);
}

static void take(int fd, direction *way) {
    for (int round = 0; round < 64; round++) {
        packet *next = &way->packets[way->last % SLOTS];
        ssize_t count = read(fd, next->bytes, sizeof next->bytes);
        if (count <= 0) return;
        uint64_t time = now(), start = way->free_at > time ? way->free_at : time;
        bool is_full = (double)(start - time) > queue_ms * 1e6 || way->last - way->first == SLOTS - 1;
        if (is_full || drand48() < loss || (drops_udp && next->bytes[IP_PROTOCOL] == IPPROTO_UDP)) continue;
        way->free_at = start + (uint64_t)((double)count * 8e3 / mbit);
        next->due = way->free_at + (uint64_t)delay_ns;
        next->count = (size_t)count;
        way->last++;
    }
}

// Returns the nanoseconds until the next packet is due.
static uint64_t give(int fd, direction *way) {
    for (; way->first != way->last; way->first++) {
        const packet *next = &way->packets[way->first % SLOTS];
        uint64_t time = now();
        if (next->due > time) return next->due - time;
        if (write(fd, next->bytes, next->count) < 0) continue;
    }
    return 900000000;
}

int main(int count, char **words) {
    if (count < 6) return 2;
    struct pollfd devices[2] = {{device_in(words[1]), POLLIN, 0}, {device_in(words[2]), POLLIN, 0}};
    delay_ns = atof(words[3]) * 1e6;
    loss = atof(words[4]) / 100;
    mbit = atof(words[5]);
    for (int i = 6; i < count; i++)
        if (sscanf(words[i], "queue=%lf", &queue_ms) != 1 && strcmp(words[i], "no-udp") == 0) drops_udp = true;
    srand48((long)now());
    for (;;) {
        uint64_t one = give(devices[1].fd, &directions[0]), other = give(devices[0].fd, &directions[1]);
        ppoll(devices, 2, &(struct timespec){.tv_nsec = (long)(one < other ? one : other)}, NULL);
        for (int i = 0; i < 2; i++) take(devices[i].fd, &directions[i]);
    }
}
