// SPDX-License-Identifier: MIT
// The service and the clients of scripts/cgroups/guest, on loopback. They speak HTTP, also through a TCP endpoint.
//   load service                      port 3000: `GET /N` gets N bytes; `PUT /N` is read up to N bytes, and stalls
//   load PORT COUNT download|upload FAST
//       COUNT clients of the endpoint `web` stall, the first FAST of them after a fast start. Meanwhile, a slow client
//       downloads from the endpoint `quiet`. Succeeds if that download and 20 further requests to `web` are complete.
//   load PORT COUNT slow 0
//       COUNT clients of `web` read 8 KiB a second, for longer than a stream may stall. Succeeds if none is cut.
#define _GNU_SOURCE 1
#include <arpa/inet.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum { SERVICE_PORT = 3000, PROXY_PORT = 8000, PIECE = 64 * 1024, REQUESTS = 20, TIMEOUT_S = 20, MAX_CLIENTS = 5000 };
enum { ENDLESS = 1 << 30, FAST_START = 3 << 20, RESPONSE = 200000, SLOW_DOWNLOAD = 4 << 20, SLOW_S = 60 };

static const char zeroes[PIECE];
static _Atomic bool is_hurried;

static struct sockaddr_in loopback(int port) {
    return (struct sockaddr_in){.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};
}

static void set_option(int fd, int name, int value) { setsockopt(fd, SOL_SOCKET, name, &value, sizeof value); }

static bool read_head(int fd, char *head, size_t size) {
    for (size_t count = 0; count < size - 1;) {
        ssize_t peeked = recv(fd, head + count, size - 1 - count, MSG_PEEK);
        if (peeked <= 0) return false;
        head[count + peeked] = 0;
        const char *end = strstr(head, "\r\n\r\n");
        count += recv(fd, head + count, end ? (size_t)(end + 4 - head) - count : (size_t)peeked, 0);
        if (end) return true;
    }
    return false;
}

static bool discard(int fd, long count) {
    for (ssize_t got; count > 0; count -= got)
        if ((got = recv(fd, NULL, count, MSG_TRUNC)) <= 0) return false;
    return true;
}

static bool send_zeroes(int fd, long count, int flags) {
    for (ssize_t sent; count > 0; count -= sent)
        if ((sent = send(fd, zeroes, count < PIECE ? count : PIECE, flags)) <= 0) return false;
    return true;
}

static void *serve(void *number) {
    int fd = (int)(long)number;
    char head[2048];
    while (read_head(fd, head, sizeof head)) {
        long count = atol(head + strlen("GET /"));
        if (head[0] == 'P' && discard(fd, count)) pause();
        if (count == ENDLESS) set_option(fd, SO_SNDBUF, PIECE);   // spares the machine's TCP memory
        dprintf(fd, "HTTP/1.1 200 OK\r\nContent-Length: %ld\r\n\r\n", count);
        if (!send_zeroes(fd, count, 0)) break;
    }
    close(fd);
    return NULL;
}

static int run_service(void) {
    struct sockaddr_in address = loopback(SERVICE_PORT);
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    set_option(fd, SO_REUSEADDR, 1);
    if (bind(fd, (struct sockaddr *)&address, sizeof address) < 0 || listen(fd, MAX_CLIENTS) < 0) return 1;

    pthread_attr_t small;
    pthread_attr_init(&small);
    pthread_attr_setstacksize(&small, 128 * 1024);
    pthread_attr_setdetachstate(&small, PTHREAD_CREATE_DETACHED);
    for (pthread_t thread;;) pthread_create(&thread, &small, serve, (void *)(long)accept(fd, NULL, NULL));
}

static int request(int port, const char *endpoint, bool is_upload, long count, int receive_buffer) {
    struct sockaddr_in address = loopback(port);
    struct timeval timeout = {.tv_sec = TIMEOUT_S};
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    if (receive_buffer) set_option(fd, SO_RCVBUF, receive_buffer);
    setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout);
    setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout);
    if (connect(fd, (struct sockaddr *)&address, sizeof address) < 0) {
        perror("load: connect");
        exit(1);
    }
    dprintf(fd, "%s /%ld HTTP/1.1\r\nHost: %s.localhost\r\nContent-Length: %d\r\n\r\n", is_upload ? "PUT" : "GET",
        count, endpoint, is_upload ? ENDLESS : 0);
    return fd;
}

static bool is_accepted(int fd) {
    char head[2048];
    return read_head(fd, head, sizeof head) && strncmp(head, "HTTP/1.1 200", 12) == 0;
}

static void *download_slowly(void *is_complete) {
    int fd = request(PROXY_PORT, "quiet", false, SLOW_DOWNLOAD, 0);
    bool is_whole = is_accepted(fd);
    for (long left = SLOW_DOWNLOAD; is_whole && left > 0; left -= PIECE / 8) {
        is_whole = discard(fd, PIECE / 8);
        if (!is_hurried) usleep(100000);
    }
    *(bool *)is_complete = is_whole;
    return NULL;
}

// Every second client that downloads has a tiny buffer, which makes the sender's kernel keep many small pieces.
static int stall(int port, bool is_upload, bool starts_fast, int number) {
    long fast_bytes = starts_fast ? FAST_START : 0;
    int receive_buffer = !starts_fast && number % 2 ? 4096 : 0;
    int fd = request(port, "web", is_upload, is_upload ? fast_bytes : ENDLESS + starts_fast, receive_buffer);
    if (!is_upload) {
        discard(fd, fast_bytes);
        return fd;
    }

    if (!starts_fast) set_option(fd, SO_SNDBUF, 2 * PIECE);
    send_zeroes(fd, fast_bytes, 0);
    send_zeroes(fd, FAST_START, MSG_DONTWAIT);
    return fd;
}

static int run_clients(int port, int count, bool is_upload, int fast_count) {
    static int clients[MAX_CLIENTS];
    bool is_complete = false;
    pthread_t slow;
    pthread_create(&slow, NULL, download_slowly, &is_complete);
    for (int i = 0; i < count; i++) clients[i] = stall(port, is_upload, i < fast_count, i);
    for (int round = 0; round < 3; round++) {
        for (int i = 0; is_upload && i < count; i++) send_zeroes(clients[i], FAST_START, MSG_DONTWAIT);
        sleep(1);
    }

    int served = 0;
    time_t begin = time(NULL);
    for (int i = 0; i < REQUESTS && served == i; i++) {
        int fd = request(port, "web", false, RESPONSE, 0);
        served += is_accepted(fd) && discard(fd, RESPONSE);
        close(fd);
    }
    printf("served %d of %d in %ld s; ", served, REQUESTS, (long)(time(NULL) - begin));

    is_hurried = true;
    pthread_join(slow, NULL);
    printf("the slow download is %s\n", is_complete ? "complete" : "broken");
    return served == REQUESTS && is_complete ? 0 : 1;
}

static int run_slow_readers(int port, int count) {
    static struct pollfd clients[MAX_CLIENTS];
    for (int i = 0; i < count; i++) clients[i] = (struct pollfd){request(port, "web", false, ENDLESS, 0), POLLRDHUP, 0};
    for (int second = 0; second < SLOW_S; second++) {
        sleep(1);
        for (int i = 0; i < count; i++) recv(clients[i].fd, NULL, PIECE / 8, MSG_TRUNC | MSG_DONTWAIT);
    }

    int cut = poll(clients, count, 0);
    printf("%d of %d slow readers were cut\n", cut, count);
    return cut == 0 ? 0 : 1;
}

int main(int count, char **words) {
    signal(SIGPIPE, SIG_IGN);
    if (count == 2) return run_service();
    if (count != 5 || atoi(words[2]) > MAX_CLIENTS) return 2;
    if (strcmp(words[3], "slow") == 0) return run_slow_readers(atoi(words[1]), atoi(words[2]));
    return run_clients(atoi(words[1]), atoi(words[2]), strcmp(words[3], "upload") == 0, atoi(words[4]));
}
