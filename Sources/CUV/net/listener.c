// SPDX-License-Identifier: MIT
// Listening sockets. This file watches the socket and calls accept itself, instead of libuv. So it can count refused
// connections and does not busy-loop when file descriptors run out. It also does not depend on libuv's single spare
// descriptor per loop, which another thread can take. Loop thread only, except cuv_listen_probe and cuv_listen_reserve.
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <poll.h>
#include <unistd.h>
#include <uv.h>

#include "fd_store.h"
#include "cuv_unix.h"
#include "port_reservation.h"
#include "status.h"
#include "tcp.h"

enum {
    ACCEPTS = 64,      // maximum number of connections that are accepted per loop iteration
    LAST = 4096,       // maximum number of connections that are accepted when the listener closes
    PAUSE_MS = 100,    // pause after accept has failed
    MEMORY_MS = 10,    // pause after each connection while the buffer budget is behind
    TURN_MS = 1,       // time between two turns of a listener with a line
    PER_TURN = 2,      // connections that pass in each
    LONGEST_MS = 10,   // time after which one passes although the loop is busy with handshakes
};

struct cuv_listener {
    cuv_loop *loop;
    uv_poll_t poll;
    uv_timer_t pause;
    uv_timer_t turn;   // runs while connections wait in the line
    cuv_queue line;    // their file descriptors, in order
    bool (*has_room)(void *ctx);   // NULL: there is no line
    uint64_t turn_ms;  // the last turn, in milliseconds of the loop's clock
    int passed;        // connections that have passed in it
    uint64_t passed_ms;   // when the last one has passed
    int fd;
    int full;          // connections with this file descriptor or a higher one are surplus
    int most;          // those with this one or a higher one are refused
    bool is_full;      // the last accepted connection is surplus
    int spare;         // file descriptor that is closed to accept and refuse a connection when no other is left
    int handles;       // libuv handles that are still to be closed
    bool ending;       // the listener accepts the last waiting connections
    bool closing;
    bool is_stored;    // the service manager has the socket, too
    enum { OPTIONS_UNKNOWN, OPTIONS_INHERITED, OPTIONS_MISSING } options;   // of accepted sockets
    uint64_t refused;
    void (*on_refuse)(void *ctx);   // may be NULL
    cuv_on_accept on_accept;
    void (*on_closed)(void *ctx);
    void *ctx;
};

static void on_readable(uv_poll_t *poll, int status, int events);

static int take_spare(void) {
    return open("/dev/null", O_RDONLY | O_CLOEXEC);
}

// Linux copies the listening socket's options to accepted ones. gVisor does not.
static int accept_one(cuv_listener *listener) {
    int fd = cuv_tcp_fd_accept(listener->fd);
    if (fd < 0) return fd;
    if (listener->options == OPTIONS_UNKNOWN)
        listener->options = cuv_tcp_fd_has_options(fd) ? OPTIONS_INHERITED : OPTIONS_MISSING;
    if (listener->options == OPTIONS_MISSING) cuv_tcp_set_options(fd);
    return fd;
}

static void on_pause_over(uv_timer_t *timer) {
    cuv_listener *listener = timer->data;
    if (listener->spare < 0) listener->spare = take_spare();
    uv_poll_start(&listener->poll, UV_READABLE, on_readable);
}

static void pause_accepting(cuv_listener *listener, uint64_t milliseconds) {
    uv_poll_stop(&listener->poll);
    uv_timer_start(&listener->pause, on_pause_over, milliseconds, 0);
}

// After a normal close, a client that only sends would take its message for delivered.
static void refuse(cuv_listener *listener, int fd) {
    setsockopt(fd, SOL_SOCKET, SO_LINGER, &(struct linger){.l_onoff = 1}, sizeof(struct linger));
    close(fd);
    listener->refused++;
    if (listener->on_refuse) listener->on_refuse(listener->ctx);
}

// Called when no file descriptor is left. Closes the spare one to accept a waiting connection, and refuses that
// connection. Returns false if this fails too.
static bool refuse_one(cuv_listener *listener) {
    if (listener->spare < 0) return false;
    close(listener->spare);
    int fd = accept_one(listener);
    if (fd >= 0) refuse(listener, fd);
    listener->spare = take_spare();
    return fd >= 0 && listener->spare >= 0;
}

static void hand_over(cuv_listener *listener, int fd) {
    int error;
    listener->is_full = fd >= listener->full;
    cuv_tcp *tcp = fd < listener->most ? cuv_tcp_new(listener->loop, fd, NULL, NULL, &error) : NULL;
    if (!tcp) {
        refuse(listener, fd);
        return;
    }
    listener->on_accept(listener->ctx, listener, &tcp->stream);
    if (!tcp->stream.owner) cuv_stream_close(&tcp->stream);
}

// Returns whether another connection may leave the line now.
static bool has_turn(cuv_listener *listener) {
    uint64_t now = uv_now(&listener->loop->uv);
    if (now != listener->turn_ms) listener->passed = 0;
    listener->turn_ms = now;
    // The clients of other ports take turns, too, and must not keep the line waiting forever.
    bool is_free = cuv_loop_turn_is_free(listener->loop) || now - listener->passed_ms >= LONGEST_MS;
    return is_free && listener->passed < PER_TURN && listener->has_room(listener->ctx);
}

static void pass(cuv_listener *listener, int fd) {
    listener->passed++;
    listener->passed_ms = uv_now(&listener->loop->uv);
    hand_over(listener, fd);
}

// Moves a connection to the end of the line. Returns whether there was memory for that.
static bool step_back(cuv_listener *listener, int fd) {
    return cuv_queue_append(listener->loop, &listener->line, (const uint8_t *)&fd, sizeof fd) >= 0;
}

static int first_in_line(cuv_listener *listener) {
    int fd;
    cuv_queue_read(listener->loop, &listener->line, (uint8_t *)&fd, sizeof fd);
    return fd;
}

// Peers speak first here, so a silent one lets the others pass: it may want nothing but the place.
static void on_turn(uv_timer_t *timer) {
    cuv_listener *listener = timer->data;
    for (int i = 0; i < ACCEPTS && listener->line.count > 0 && has_turn(listener); i++) {
        int fd = first_in_line(listener);
        short act = cuv_tcp_fd_peer_events(fd);
        if (act & ~POLLIN) close(fd);
        else if (act || i == ACCEPTS - 1 || !step_back(listener, fd)) pass(listener, fd);
    }
    if (listener->line.count == 0) uv_timer_stop(timer);
}

// A surplus connection does not wait: it would keep one of the last file descriptors, which the other ports need.
static void arrive(cuv_listener *listener, int fd) {
    if (!listener->has_room || fd >= listener->full) {
        hand_over(listener, fd);
    } else if (listener->line.count == 0 && has_turn(listener)) {
        pass(listener, fd);
    } else if (cuv_queue_append(listener->loop, &listener->line, (const uint8_t *)&fd, sizeof fd) < 0) {
        refuse(listener, fd);
    } else if (!uv_is_active((uv_handle_t *)&listener->turn)) {
        uv_timer_start(&listener->turn, on_turn, TURN_MS, TURN_MS);
    }
}

static bool is_passing(int error) {
    return error == ECONNABORTED || error == EINTR || error == EPROTO;
}

// Accepts one connection. Returns false if accepting must stop for this loop iteration.
static bool accept_next(cuv_listener *listener) {
    int fd = accept_one(listener);
    if (fd >= 0) {
        arrive(listener, fd);
        return !listener->closing;
    }
    if (errno == EAGAIN || errno == EWOULDBLOCK) return false;
    if (is_passing(errno)) return true;
    bool exhausted = errno == EMFILE || errno == ENFILE;
    if (exhausted && refuse_one(listener)) return true;
    pause_accepting(listener, PAUSE_MS);
    return false;
}

static void on_readable(uv_poll_t *poll, int status, int events) {
    (void)status;
    (void)events;
    cuv_listener *listener = poll->data;
    for (int count = 1; accept_next(listener) && count < ACCEPTS; count++) {
        if (cuv_memory_admits_connection(count)) continue;
        if (!cuv_memory_admits_connection(0)) pause_accepting(listener, MEMORY_MS);
        return;
    }
}

// Accepts the connections that the system has already established. Closing the socket would reset them.
static void take_last(cuv_listener *listener) {
    for (int i = 0; i < LAST && accept_next(listener); i++) {}
}

static int set_up(int fd, const cuv_address *at, bool shared) {
    struct sockaddr_storage address;
    socklen_t length = cuv_address_to_socket(at, &address);
    int on = 1, off = 0;
    setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    if (shared) setsockopt(fd, SOL_SOCKET, SO_REUSEPORT, &on, sizeof on);
    if (at->family == 6) setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &off, sizeof off);
    cuv_tcp_set_options(fd);
    return bind(fd, (struct sockaddr *)&address, length) < 0 ? -errno : 0;
}

static int bound_socket(const cuv_address *at, bool shared, int *error) {
    *error = UV_EAFNOSUPPORT;
    if (at->family != 4 && at->family != 6) return -1;
    int fd = socket(at->family == 4 ? AF_INET : AF_INET6, SOCK_STREAM, 0);
    *error = fd < 0 ? -errno : 0;
    if (fd < 0) return -1;
    fcntl(fd, F_SETFD, FD_CLOEXEC);
    fcntl(fd, F_SETFL, O_NONBLOCK);
    *error = set_up(fd, at, shared);
    if (*error == UV_EADDRINUSE && cuv_fd_store_release_port(at->port)) *error = set_up(fd, at, shared);
    // Unlike Linux, Darwin does not let SO_REUSEADDR share an address with our own reservation.
    if (*error == UV_EADDRINUSE && cuv_port_release(at->port)) *error = set_up(fd, at, shared);
    if (*error == 0) return fd;
    close(fd);
    return -1;
}

static int listening_socket(const cuv_address *at, int backlog, bool shared, int *error) {
    int fd = bound_socket(at, shared, error);
    if (fd < 0) return fd;
    if (listen(fd, backlog) == 0) {
        cuv_port_release(at->port);
        return fd;
    }
    *error = -errno;
    close(fd);
    return -1;
}

static bool is_wildcard_taken(uint8_t family, uint16_t port) {
    int error;
    int fd = bound_socket(&(cuv_address){.family = family, .port = port}, false, &error);
    if (fd >= 0) close(fd);
    return error == UV_EADDRINUSE;
}

// A forward on 127.0.0.1:5432 would get the clients of a local database on 0.0.0.0:5432. [::] serves both families.
static bool would_shadow_listener(const cuv_address *at) {
    if (!CUV_TCP_SHADOWS_WILDCARD || at->port == 0) return false;
    return is_wildcard_taken(6, at->port) || (at->family == 4 && is_wildcard_taken(4, at->port));
}

int cuv_listen_probe(const cuv_address *at, cuv_address *bound) {
    if (cuv_fd_store_has(at)) {
        *bound = *at;
        return 0;
    }
    if (would_shadow_listener(at)) return UV_EADDRINUSE;
    int fd = cuv_listen_reserve(at, bound);
    if (fd < 0) return fd;
    if (at->port == 0) cuv_port_reserve(bound->port, fd);
    else close(fd);
    return 0;
}

int cuv_listen_reserve(const cuv_address *at, cuv_address *bound) {
    int error;
    int fd = bound_socket(at, false, &error);
    if (fd < 0) return error;
    error = cuv_socket_address(fd, getsockname, bound);
    if (error == 0) return fd;
    close(fd);
    return error;
}

bool cuv_listen_shares_reserved_port(void) { return CUV_TCP_SHARES_BOUND_ADDRESS; }

static void on_handle_closed(uv_handle_t *handle) {
    cuv_listener *listener = handle->data;
    if (--listener->handles > 0) return;
    cuv_loop *loop = listener->loop;
    cuv_loop_tally(loop)->listeners--;
    if (listener->on_closed) listener->on_closed(listener->ctx);
    cuv_object_give(loop, listener, sizeof *listener);
}

static void close_handles(cuv_listener *listener) {
    listener->closing = true;
    if (listener->handles == 3) uv_close((uv_handle_t *)&listener->poll, on_handle_closed);
    uv_close((uv_handle_t *)&listener->pause, on_handle_closed);
    uv_close((uv_handle_t *)&listener->turn, on_handle_closed);
    while (listener->line.count > 0) close(first_in_line(listener));
    if (listener->is_stored) cuv_fd_store_close(listener->fd);
    else close(listener->fd);
    if (listener->spare >= 0) close(listener->spare);
}

// Creates the listener of a socket, which it owns.
cuv_listener *cuv_listener_of_socket(cuv_loop *loop, int fd, cuv_on_accept on_accept, void *ctx, int *error) {
    cuv_listener *listener = cuv_object_take(loop, sizeof *listener);
    if (!listener) {
        close(fd);
        *error = CUV_E_NO_MEMORY;
        return NULL;
    }
    int most = cuv_usable_descriptors(1);
    *listener = (cuv_listener){.loop = loop, .fd = fd, .full = most, .most = most, .spare = take_spare(), .handles = 2,
        .on_accept = on_accept, .ctx = ctx};
    cuv_loop_tally(loop)->listeners++;
    uv_timer_init(&loop->uv, &listener->pause);
    uv_timer_init(&loop->uv, &listener->turn);
    listener->pause.data = listener->turn.data = listener->poll.data = listener;
    *error = uv_poll_init(&loop->uv, &listener->poll, fd);
    if (*error < 0) {
        close_handles(listener);
        return NULL;
    }
    listener->handles = 3;
    uv_poll_start(&listener->poll, UV_READABLE, on_readable);
    return listener;
}

cuv_listener *cuv_listen(
    cuv_loop *loop, const cuv_address *at, int backlog, bool shared, cuv_on_accept on_accept, void *ctx, int *error) {
    int fd = cuv_fd_store_take(at);
    bool is_adopted = fd >= 0;
    if (!is_adopted) fd = listening_socket(at, backlog, shared, error);
    cuv_listener *listener = fd < 0 ? NULL : cuv_listener_of_socket(loop, fd, on_accept, ctx, error);
    if (listener) listener->is_stored = is_adopted || (shared && cuv_fd_store_add(fd));
    return listener;
}

cuv_listener *cuv_unix_listen(
    cuv_loop *loop, const char *path, int backlog, cuv_on_accept on_accept, void *ctx, int *error) {
    int fd = cuv_unix_listening_socket(path, backlog);
    if (fd >= 0) return cuv_listener_of_socket(loop, fd, on_accept, ctx, error);
    *error = fd;
    return NULL;
}

int cuv_listener_address(const cuv_listener *listener, cuv_address *out) {
    return cuv_socket_address(listener->fd, getsockname, out);
}

uint64_t cuv_listener_refused(const cuv_listener *listener) {
    return listener->refused;
}

void cuv_listener_on_refuse(cuv_listener *listener, void (*on_refuse)(void *ctx)) { listener->on_refuse = on_refuse; }

void cuv_listener_set_rank(cuv_listener *listener, cuv_rank rank) {
    listener->full = cuv_usable_descriptors(rank + 1);
    listener->most = cuv_usable_descriptors(rank);
}

void cuv_listener_set_line(cuv_listener *listener, bool (*has_room)(void *ctx)) { listener->has_room = has_room; }

size_t cuv_listener_waiting(const cuv_listener *listener) { return listener->line.count / sizeof(int); }

bool cuv_listener_is_full(const cuv_listener *listener) {
    return listener->is_full;
}

void cuv_listener_close(cuv_listener *listener, void (*on_closed)(void *ctx)) {
    if (listener->ending || listener->closing) return;
    listener->ending = true;
    listener->on_closed = on_closed;
    take_last(listener);
    close_handles(listener);
}
