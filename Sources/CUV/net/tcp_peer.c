// SPDX-License-Identifier: MIT
// The peer of a TCP stream: its address, and whether its acknowledgements show that it is alive and receives data.
// Loop thread only.
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <uv.h>

#include "tcp_memory.h"

static int read_address(
    const cuv_stream *stream, int (*get)(const uv_tcp_t *, struct sockaddr *, int *), cuv_address *out) {
    struct sockaddr_storage address;
    int length = sizeof address;
    stream = cuv_stream_bottom(stream);
    if (stream->ops != &cuv_tcp_ops) return UV_EINVAL;
    int error = get(&cuv_tcp_of(stream)->handle, (struct sockaddr *)&address, &length);
    return error < 0 ? error : cuv_address_from_socket(out, (struct sockaddr *)&address);
}

int cuv_tcp_peer_address(const cuv_stream *stream, cuv_address *out) {
    return read_address(stream, uv_tcp_getpeername, out);
}

int cuv_tcp_local_address(const cuv_stream *stream, cuv_address *out) {
    return read_address(stream, uv_tcp_getsockname, out);
}

void cuv_tcp_acknowledge(cuv_stream *stream) {
    const cuv_tcp *tcp = open_tcp_below(stream);
    if (tcp) cuv_tcp_fd_send_ack_now(cuv_tcp_fd(tcp));
}

// Detects a vanished peer with a timer that checks when its last TCP segment arrived. Keep-alive probes are not enough,
// because they cover only idle connections. TCP_USER_TIMEOUT would also close the connection of a database that waits
// for a lock and does not read. The timer also requires unanswered retries, because zero window probes can be minutes
// apart.
enum { VANISHED_MS = 30000, RECHECK_MS = 1000, PROBE_IDLE_S = 15, PROBE_INTERVAL_S = 3, MIN_RETRIES = 2 };
// If probes begin later, a healthy peer is silent for nearly VANISHED_MS, so two lost packets must not be enough.
enum { MIN_RETRIES_OF_QUIET_PEER = 5 };

static void fail_if_peer_vanished(cuv_tcp *tcp, uint8_t min_retries) {
    cuv_delivery delivery = cuv_tcp_delivery(&tcp->stream);
    uint64_t elapsed_ms = cuv_smaller(delivery.ack_ms, delivery.data_ms);
    if (elapsed_ms < VANISHED_MS) return cuv_timer_arm(tcp->timer, VANISHED_MS - elapsed_ms);
    if (delivery.retries < min_retries) return cuv_timer_arm(tcp->timer, RECHECK_MS);
    cuv_stream_fail(&tcp->stream, CUV_E_TIMEOUT);
}

static void check_peer(void *tcp) { fail_if_peer_vanished(tcp, MIN_RETRIES); }
static void check_quiet_peer(void *tcp) { fail_if_peer_vanished(tcp, MIN_RETRIES_OF_QUIET_PEER); }

void cuv_tcp_watch_peer(cuv_stream *stream, bool keeps_probe_idle) {
    cuv_tcp *tcp = open_tcp_below(stream);
    if (!tcp || tcp->timer) return;

    tcp->stream.flags |= CUV_S_SERVICE;
    if (!keeps_probe_idle) cuv_tcp_set_probe_idle(stream, PROBE_IDLE_S);
    setsockopt(cuv_tcp_fd(tcp), IPPROTO_TCP, TCP_KEEPINTVL, &(int){PROBE_INTERVAL_S}, sizeof(int));
    tcp->timer = cuv_timer_new(stream->loop, keeps_probe_idle ? check_quiet_peer : check_peer, tcp);
    if (tcp->timer) cuv_timer_arm(tcp->timer, VANISHED_MS);
}
