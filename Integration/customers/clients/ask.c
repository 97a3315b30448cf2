// SPDX-License-Identifier: MIT
// Prints what each host answers on port 7000. With -DARES, c-ares resolves the names, and otherwise the C library.
#include <netdb.h>
#include <stdio.h>
#include <string.h>
#include <sys/select.h>
#include <unistd.h>

static void ask(const struct sockaddr *address, socklen_t size) {
    char answer[99] = "failed";
    int fd = socket(address->sa_family, SOCK_STREAM, 0);
    if (connect(fd, address, size) == 0 && write(fd, "x", 1) == 1) {
        memset(answer, 0, sizeof answer);
        if (read(fd, answer, sizeof answer - 1) < 0) perror("read");
    }
    puts(answer);
    close(fd);
}

#ifdef ARES
#include <ares.h>

static void on_result(void *context, int status, int timeouts, struct ares_addrinfo *found) {
    if (status == ARES_SUCCESS && timeouts == 0) ask(found->nodes->ai_addr, found->nodes->ai_addrlen);
    else puts("unresolved");
}

static void resolve(const char *name) {
    ares_channel channel;
    ares_init(&channel);
    ares_getaddrinfo(channel, name, "7000", &(struct ares_addrinfo_hints){0}, on_result, NULL);
    for (;;) {
        fd_set readable = {0}, writable = {0};
        int count = ares_fds(channel, &readable, &writable);
        if (count == 0) return;
        select(count, &readable, &writable, NULL, ares_timeout(channel, NULL, &(struct timeval){0}));
        ares_process(channel, &readable, &writable);
    }
}
#else
static void resolve(const char *name) {
    struct addrinfo *found;
    if (getaddrinfo(name, "7000", &(struct addrinfo){.ai_socktype = SOCK_STREAM}, &found)) puts("unresolved");
    else ask(found->ai_addr, found->ai_addrlen);
}
#endif

int main(int count, char **names) {
    for (int i = 1; i < count; i++) resolve(names[i]);
}
