// SPDX-License-Identifier: MIT
// The socket options of TCP streams. Functions that take a stream are for its loop's thread only.
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <unistd.h>
#include <uv.h>

#include "tcp.h"
#include "tcp_memory.h"

enum {
    PROBE_IDLE_S = 60,
    PROBE_INTERVAL_S = 10,
    PROBES = 6,
    // Maximum time between two retransmissions of unacknowledged data, and between two probes of a closed window. The
    // system gives up after a number of attempts (net.ipv4.tcp_retries2, 15). So it closes the connection to a peer
    // that has vanished after two minutes, like the keep-alive probes do, instead of fifteen. TCP_USER_TIMEOUT is no
    // alternative: it also closes connections to peers that respond but do not read.
    MAX_RETRANSMIT_MS = 10000,
    // The system's own maximum. It drops a closed socket whose probes of a closed window have reached the maximum.
    ORPHAN_RETRANSMIT_MS = 120000,
};

static void set_option(int fd, int level, int name, int value) {
    setsockopt(fd, level, name, &value, sizeof value);
}

void cuv_tcp_set_probe_idle(cuv_stream *stream, uint32_t seconds) {
    const cuv_tcp *tcp = open_tcp_below(stream);
    if (seconds < 1) seconds = 1;
    if (seconds > 32767) seconds = 32767;
    if (tcp) cuv_tcp_fd_set_keepalive_idle(cuv_tcp_fd(tcp), (int)seconds);
}

void cuv_tcp_set_lost_timeout(cuv_stream *stream, uint32_t milliseconds) {
    const cuv_tcp *tcp = open_tcp_below(stream);
    if (tcp) cuv_tcp_fd_set_user_timeout(cuv_tcp_fd(tcp), milliseconds);
}

void cuv_tcp_set_congestion_control(cuv_stream *stream, const char *name) {
    const cuv_tcp *tcp = open_tcp_below(stream);
    if (tcp) cuv_tcp_fd_set_congestion_control(cuv_tcp_fd(tcp), name);
}

int cuv_tcp_check_congestion_control(const char *name) {
    int fd = cuv_tcp_fd_new(AF_INET);
    if (fd < 0) return -errno;
    int error = cuv_tcp_fd_set_congestion_control(fd, name);
    close(fd);
    return error;
}

void cuv_tcp_bound_receiving(cuv_stream *stream) {
    cuv_tcp *tcp = open_tcp_below(stream);
    if (tcp) cuv_tcp_memory_bound_receiving(tcp);
}

void cuv_tcp_limit_unsent(cuv_stream *stream, cuv_unsent_limit limit) {
    cuv_tcp *tcp = cuv_tcp_of(stream);
    cuv_tcp_memory_bound_unsent(tcp, (int)limit.bytes);
    if (limit.spreads && !tcp->spreads) cuv_tcp_fd_enable_pacing(cuv_tcp_fd(tcp));
    tcp->spreads |= limit.spreads;
    tcp->is_paced = limit.is_exact;
}

void cuv_tcp_prepare_orphan(int fd) { cuv_tcp_fd_limit_retransmit_delay(fd, ORPHAN_RETRANSMIT_MS); }

void cuv_tcp_set_options(int fd) {
    set_option(fd, IPPROTO_TCP, TCP_NODELAY, 1);
    set_option(fd, SOL_SOCKET, SO_KEEPALIVE, 1);
    set_option(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, CUV_TCP_UNSENT_FIRST);
    cuv_tcp_fd_set_keepalive_idle(fd, PROBE_IDLE_S);
    set_option(fd, IPPROTO_TCP, TCP_KEEPINTVL, PROBE_INTERVAL_S);
    set_option(fd, IPPROTO_TCP, TCP_KEEPCNT, PROBES);
    cuv_tcp_fd_limit_retransmit_delay(fd, MAX_RETRANSMIT_MS);
}
