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

bool cuv_tcp_acknowledged(const cuv_stream *stream, uint64_t *acknowledged) {
    const cuv_tcp *tcp = open_tcp_below(stream);
    *acknowledged = 0;
    return tcp &&
           cuv_tcp_fd_acknowledged(cuv_tcp_fd(tcp), cuv_tcp_written(&tcp->stream), acknowledged);
}

static cuv_peer_silence read_peer_silence(const cuv_stream *stream) {
    const cuv_tcp *tcp = open_tcp_below(stream);
    return tcp ? cuv_tcp_fd_read_peer_silence(cuv_tcp_fd(tcp)) : (cuv_peer_silence){0};
}

static uint32_t silent_ms(cuv_peer_silence silence, bool counts_acks) {
    return counts_acks && silence.ack_ms < silence.data_ms ? silence.ack_ms : silence.data_ms;
}

uint32_t cuv_tcp_unheard_ms(const cuv_stream *stream) {
    cuv_peer_silence silence = read_peer_silence(stream);
    return silence.awaits_ack ? silence.ack_ms : 0;
}

uint32_t cuv_tcp_silent_ms(const cuv_stream *stream, bool counts_acks) {
    return silent_ms(read_peer_silence(stream), counts_acks);
}

size_t cuv_tcp_unacknowledged(const cuv_stream *stream) {
    const cuv_tcp *tcp = open_tcp_below(stream);
    return tcp ? cuv_tcp_fd_unacknowledged(cuv_tcp_fd(tcp)) : 0;
}

size_t cuv_tcp_stuck_bytes(const cuv_stream *stream) {
    return read_peer_silence(stream).retries > 0 ? cuv_tcp_unacknowledged(stream) : 0;
}

// Detects a vanished peer with a timer that checks when its last TCP segment arrived. Keep-alive probes are not enough,
// because they cover only idle connections. TCP_USER_TIMEOUT would also close the connection of a database that waits
// for a lock and does not read. The timer also requires unanswered retries, because zero window probes can be minutes
// apart.
enum { VANISHED_MS = 30000, RECHECK_MS = 1000, PROBE_IDLE_S = 15, PROBE_INTERVAL_S = 3, MIN_RETRIES = 2 };
// If probes begin later, a healthy peer is silent for nearly VANISHED_MS, so two lost packets must not be enough.
enum { MIN_RETRIES_OF_QUIET_PEER = 5 };

static void fail_if_peer_vanished(cuv_tcp *tcp, uint8_t min_retries) {
    cuv_peer_silence silence = cuv_tcp_fd_read_peer_silence(cuv_tcp_fd(tcp));
    uint32_t elapsed_ms = silent_ms(silence, true);
    if (elapsed_ms < VANISHED_MS) return cuv_timer_arm(tcp->timer, VANISHED_MS - elapsed_ms);
    if (silence.retries < min_retries) return cuv_timer_arm(tcp->timer, RECHECK_MS);
    cuv_tcp_fail(tcp, CUV_E_TIMEOUT);
}

static void check_peer(void *tcp) { fail_if_peer_vanished(tcp, MIN_RETRIES); }
static void check_quiet_peer(void *tcp) { fail_if_peer_vanished(tcp, MIN_RETRIES_OF_QUIET_PEER); }

void cuv_tcp_watch_peer(cuv_stream *stream, bool keeps_probe_idle) {
    cuv_tcp *tcp = open_tcp_below(stream);
    if (!tcp || tcp->timer) return;

    tcp->is_watched = true;
    if (!keeps_probe_idle) cuv_tcp_set_probe_idle(stream, PROBE_IDLE_S);
    setsockopt(cuv_tcp_fd(tcp), IPPROTO_TCP, TCP_KEEPINTVL, &(int){PROBE_INTERVAL_S}, sizeof(int));
    tcp->timer = cuv_timer_new(stream->loop, keeps_probe_idle ? check_quiet_peer : check_peer, tcp);
    if (tcp->timer) cuv_timer_arm(tcp->timer, VANISHED_MS);
}

bool cuv_tcp_may_await_service(cuv_stream *stream) {
    cuv_tcp *tcp = open_tcp_below(stream);
    return !tcp || !tcp->is_watched || cuv_tcp_claim_waiting_slot(tcp);
}
