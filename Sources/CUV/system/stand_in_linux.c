// SPDX-License-Identifier: MIT
// The stand-in ports of cuv_intercept.h. Loop thread only, except cuv_stand_in_probe.
//
// A port drops all SYNs, so its callers stay in SYN-SENT. A second socket with the port's address then connects to one
// of them, which establishes both ends (simultaneous open, RFC 9293 3.5).
#include "intercept.h"

#if CUV_INTERCEPTS
#include <errno.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <unistd.h>
#include <uv.h>

#include "cuv_socket_diag.h"
#include "net/tcp.h"

// Loopback delivers a packet inside the call that sends it, unless the kernel is overloaded or a firewall drops it.
enum { HANDSHAKE_MS = 250, BACKLOG = 1 };

static void enable(int fd, int level, int name) { setsockopt(fd, level, name, &(int){1}, sizeof(int)); }

static void close_with_reset(int fd) {
    setsockopt(fd, SOL_SOCKET, SO_LINGER, &(struct linger){.l_onoff = 1}, sizeof(struct linger));
    close(fd);
}

// Returns a socket or an error, and completes the address.
static int bind_to(cuv_address *at) {
    struct sockaddr_storage address;
    socklen_t size = cuv_address_to_socket(at, &address);
    int fd = cuv_tcp_fd_new(address.ss_family);
    if (fd < 0) return -errno;

    // With this option, the system could choose a port that is in use.
    if (at->port) enable(fd, SOL_SOCKET, SO_REUSEPORT);
    if (bind(fd, (struct sockaddr *)&address, size) < 0 || getsockname(fd, (struct sockaddr *)&address, &size) < 0) {
        int error = -errno;
        close(fd);
        return error;
    }
    enable(fd, SOL_SOCKET, SO_REUSEPORT);
    cuv_address_from_socket(at, (struct sockaddr *)&address);
    return fd;
}

static bool connect_within(int fd, const cuv_address *to, int timeout_ms) {
    struct sockaddr_storage address;
    socklen_t size = cuv_address_to_socket(to, &address);
    if (connect(fd, (struct sockaddr *)&address, size) < 0 && errno != EINPROGRESS) return false;

    struct pollfd socket = {.fd = fd, .events = POLLOUT};
    while (poll(&socket, 1, timeout_ms) < 0 && errno == EINTR) continue;
    return socket.revents == POLLOUT;
}

// Packets with a lower TTL are dropped before they count as ListenOverflows, on which operators have alerts.
static void set_min_ttl(int fd, int ttl) {
    setsockopt(fd, IPPROTO_IP, IP_MINTTL, &ttl, sizeof ttl);
    setsockopt(fd, IPPROTO_IPV6, IPV6_MINHOPCOUNT, &ttl, sizeof ttl);
}

// A listener drops SYNs while its queue is full. A socket filter would need a privilege, and IP_MINTTL cannot exceed a
// default TTL of 255.
int cuv_stand_in_open(cuv_address *at) {
    int port = bind_to(at);
    if (port >= 0) port = cuv_check_dial_descriptor(port);
    if (port < 0) return port;

    int error = listen(port, BACKLOG) < 0 ? -errno : 0;
    for (int count = 0; count <= BACKLOG && !error; count++) {
        int filler = cuv_tcp_fd_new(at->family == 6 ? AF_INET6 : AF_INET);
        if (filler < 0 || !connect_within(filler, at, HANDSHAKE_MS)) error = filler < 0 ? -errno : UV_ETIMEDOUT;
        if (filler >= 0) close_with_reset(filler);
    }
    if (error) close(port);
    else set_min_ttl(port, 255);
    return error ? error : port;
}

static cuv_stream *make_stream(cuv_loop *loop, int fd) {
    int error;
    cuv_tcp_set_options(fd);
    cuv_tcp *tcp = cuv_tcp_new(loop, fd, NULL, NULL, &error);
    if (!tcp) close_with_reset(fd);
    return tcp ? &tcp->stream : NULL;
}

cuv_stream *cuv_stand_in_connect(cuv_loop *loop, cuv_address port, cuv_address caller) {
    int fd = bind_to(&port);
    if (fd < 0 || cuv_check_dial_descriptor(fd) < 0) return NULL;
    if (connect_within(fd, &caller, HANDSHAKE_MS)) return make_stream(loop, fd);
    close_with_reset(fd);
    return NULL;
}

// TCP_DEFER_ACCEPT delays the last ACK of the handshake, so the reset reaches the caller while it is still connecting.
void cuv_stand_in_reset(cuv_address port, cuv_address caller) {
    int fd = bind_to(&port);
    if (fd < 0) return;
    enable(fd, IPPROTO_TCP, TCP_DEFER_ACCEPT);
    connect_within(fd, &caller, HANDSHAKE_MS);
    close_with_reset(fd);
}

cuv_stream *cuv_stand_in_accept(cuv_loop *loop, int port) {
    set_min_ttl(port, 0);
    int fd = cuv_tcp_fd_accept(port);
    return fd < 0 ? NULL : make_stream(loop, fd);
}

// The shutdown releases a port number that the system has chosen.
void cuv_stand_in_refuse(int port, cuv_address at) {
    struct sockaddr_storage address;
    socklen_t size = cuv_address_to_socket(&at, &address);
    shutdown(port, SHUT_RD);
    (void)bind(port, (struct sockaddr *)&address, size);
}

cuv_stand_in_support cuv_stand_in_probe(cuv_address at) {
    cuv_address caller = {.bytes = {127, 0, 0, 1}, .family = 4};
    int port = cuv_stand_in_open(&at), client = bind_to(&caller), server = bind_to(&at);
    cuv_socket_info found;
    cuv_stand_in_support support = CUV_STAND_IN_UNSUPPORTED;
    if (port >= 0 && !connect_within(client, &at, 0) && cuv_socket_find(&caller, &at, false, &found)) {
        support = connect_within(server, &caller, HANDSHAKE_MS) ? CUV_STAND_IN_CONNECTS : CUV_STAND_IN_ACCEPTS;
    }
    if (server >= 0) close_with_reset(server);
    if (client >= 0) close_with_reset(client);
    if (port >= 0) close(port);
    return support;
}
#endif
