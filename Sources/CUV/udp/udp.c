// SPDX-License-Identifier: MIT
// UDP sockets. Packets are received and sent in batches, because a system call costs more than everything else that
// happens to a packet. Packets that the kernel does not accept at the end of a batch are dropped: there is no queue in
// which they could become outdated. Loop thread only.
#ifndef _GNU_SOURCE
#define _GNU_SOURCE 1   // in6_pktinfo
#endif
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <uv.h>

#include "cuv_udp.h"
#include "net/tcp.h"
#include "system/udp_system.h"

enum {
    BATCH = 16,                    // messages in one call; more are no faster
    ROUNDS = 8,                    // batches that a socket may receive in a row
    SLOT = 1 << 16,                // buffer size for one received message
    QUEUED = 256,                  // packets that wait for the end of the batch
    QUEUED_BYTES = 1 << 18,
    LARGEST = 65507,               // payload of a packet
    LARGEST_JOINED = 60000,        // bytes of a message that the system splits into packets
    LARGEST_SEGMENT = 1472,        // payload that fits an Ethernet frame; the kernel refuses larger segments
    SINGLY_MS = 10000,             // how long segmentation offload stays off after the kernel has refused it
};

struct cuv_udp {
    uv_poll_t poll;             // its `data` is the context of the events
    cuv_loop *loop;
    const cuv_udp_events *events;
    uint64_t lost;
    int fd;
    uint8_t family;
    bool closing;
    bool is_connected;
    uint64_t singly_until_ms;   // until then, packets are sent without segmentation offload
};

typedef struct queued_packet {
    cuv_udp *udp;
    cuv_address to;      // family 0: where the socket is connected to
    cuv_address source;  // family 0: the system chooses
    uint32_t at, count;
} queued_packet;

// Room for the ancillary data of a message: the size of the packets in it, and the local address. A dual-stack socket
// gets the local address of an IPv4 packet twice, in IPv4 and in IPv6 form.
typedef union ancillary_buffer {
    char bytes[CMSG_SPACE(sizeof(int)) + CMSG_SPACE(sizeof(struct in_pktinfo)) +
               CMSG_SPACE(sizeof(struct in6_pktinfo))];
    struct cmsghdr align;
} ancillary_buffer;

// The send and receive buffers that all UDP sockets of a loop share.
typedef struct cuv_udp_batch {
    cuv_hook flush;
    uint32_t queued, queued_bytes;
    cuv_address destination;   // the local address of the packet that is being delivered
    queued_packet packets[QUEUED];
    cuv_udp_message heads[BATCH];
    struct iovec spans[BATCH];
    struct sockaddr_storage from[BATCH];
    ancillary_buffer controls[BATCH];
    uint8_t bytes[QUEUED_BYTES];
    uint8_t received[BATCH][CUV_UDP_HEADROOM + SLOT];
} cuv_udp_batch;

// Counting.

static _Atomic uint64_t dropped[CUV_DROP_REASONS];

void cuv_udp_drop(cuv_drop reason, uint32_t packets) {
    atomic_fetch_add_explicit(&dropped[reason], packets, memory_order_relaxed);
}

uint64_t cuv_udp_dropped(cuv_drop reason) { return atomic_load_explicit(&dropped[reason], memory_order_relaxed); }

static void count_lost_packets(cuv_udp *udp, uint32_t packets) {
    udp->lost += packets;
    cuv_udp_drop(CUV_DROP_SYSTEM, packets);
}

// Sending.

// Counts the packets from `first` on that the system can send as one message: all have the same size, but the last may
// be shorter.
static uint32_t count_joinable_packets(const cuv_udp_batch *batch, uint32_t first) {
    const queued_packet *head = &batch->packets[first];
    uint32_t next = first + 1;
    if (head->count == 0 || head->count > LARGEST_SEGMENT) return 1;
    if (cuv_loop_now_ms(head->udp->loop) < head->udp->singly_until_ms) return 1;

    for (uint32_t bytes = head->count; next < batch->queued && next - first < CUV_UDP_SEGMENTS; next++) {
        const queued_packet *one = &batch->packets[next];
        bytes += one->count;
        if (one->udp != head->udp || one->count > head->count || one->count == 0 || bytes > LARGEST_JOINED) break;
        if (!cuv_address_is_same(&one->to, &head->to) || one->source.family != head->source.family) break;
        if (head->source.family != 0 && !cuv_address_is_same(&one->source, &head->source)) break;
        if (one->count < head->count) return next + 1 - first;
    }
    return next - first;
}

static void add_ancillary_data(
    struct msghdr *head, ancillary_buffer *room, int level, int type, const void *data, size_t size) {
    struct cmsghdr *value = (struct cmsghdr *)(void *)(room->bytes + head->msg_controllen);
    memset(value, 0, CMSG_SPACE(size));
    value->cmsg_level = level;
    value->cmsg_type = type;
    value->cmsg_len = CMSG_LEN(size);
    memcpy(CMSG_DATA(value), data, size);
    head->msg_control = room->bytes;
    head->msg_controllen += CMSG_SPACE(size);
}

static void set_source(struct msghdr *head, ancillary_buffer *room, const cuv_address *source) {
    if (source->family == 4) {
        struct in_pktinfo four = {0};
        memcpy(&four.ipi_spec_dst, source->bytes, 4);
        add_ancillary_data(head, room, IPPROTO_IP, IP_PKTINFO, &four, sizeof four);
    } else {
        struct in6_pktinfo six = {.ipi6_ifindex = source->scope};
        memcpy(&six.ipi6_addr, source->bytes, 16);
        add_ancillary_data(head, room, IPPROTO_IPV6, IPV6_PKTINFO, &six, sizeof six);
    }
}

typedef struct outgoing_messages {
    cuv_udp_message heads[BATCH];
    struct iovec spans[BATCH];
    struct sockaddr_storage to[BATCH];
    ancillary_buffer controls[BATCH];
    uint32_t packets[BATCH];
} outgoing_messages;

static void add_message(cuv_udp_batch *batch, outgoing_messages *out, int index, uint32_t first) {
    const queued_packet *head = &batch->packets[first];
    uint32_t joined = count_joinable_packets(batch, first);
    const queued_packet *last = &batch->packets[first + joined - 1];
    out->packets[index] = joined;
    out->spans[index] = (struct iovec){batch->bytes + head->at, last->at + last->count - head->at};

    struct msghdr *message = &out->heads[index].head;
    *message = (struct msghdr){.msg_iov = &out->spans[index], .msg_iovlen = 1};
    if (head->to.family != 0) {
        message->msg_name = &out->to[index];
        message->msg_namelen = cuv_address_to_socket(&head->to, &out->to[index]);
    }

    uint16_t segment = (uint16_t)head->count;
    if (joined > 1)
        add_ancillary_data(message, &out->controls[index], IPPROTO_UDP, CUV_UDP_SENT_SIZE, &segment, sizeof segment);
    if (head->source.family != 0) set_source(message, &out->controls[index], &head->source);
}

// Handles a message that the kernel has refused. If it held several packets, segmentation may be the cause, so they are
// retried singly. Returns how many packets were dropped.
static uint32_t handle_send_error(cuv_udp *udp, uint32_t packets, int error) {
    if (packets > 1 && error != EAGAIN && error != ENOBUFS) {
        udp->singly_until_ms = cuv_loop_now_ms(udp->loop) + SINGLY_MS;
        return 0;
    }
    count_lost_packets(udp, packets);
    return packets;
}

// Sends packets of one socket, from `first` on. Returns how many were sent or dropped.
static uint32_t send_batch(cuv_udp_batch *batch, uint32_t first) {
    outgoing_messages out;
    cuv_udp *udp = batch->packets[first].udp;
    int count = 0;
    for (uint32_t next = first; next < batch->queued && count < BATCH && batch->packets[next].udp == udp; count++) {
        add_message(batch, &out, count, next);
        next += out.packets[count];
    }

    int sent = cuv_udp_fd_send(udp->fd, out.heads, count);
    // The error may be the ICMP reply to an earlier packet.
    if (sent < 0 && cuv_udp_is_unreachable(errno)) sent = cuv_udp_fd_send(udp->fd, out.heads, count);
    if (sent < 0) return handle_send_error(udp, out.packets[0], errno);

    uint32_t done = 0;
    for (int i = 0; i < sent; i++) done += out.packets[i];
    return done;
}

static void send_queued_packets(cuv_udp_batch *batch) {
    for (uint32_t next = 0; next < batch->queued;) next += send_batch(batch, next);
    batch->queued = 0;
    batch->queued_bytes = 0;
}

static void on_flush(cuv_hook *hook) { send_queued_packets(CUV_CONTAINER(hook, cuv_udp_batch, flush)); }

uint8_t *cuv_udp_room(cuv_udp *udp, size_t count) {
    cuv_udp_batch *batch = udp->loop->udp;
    if (udp->closing || count > LARGEST) return NULL;
    if (batch->queued == QUEUED || batch->queued_bytes + count > QUEUED_BYTES) send_queued_packets(batch);
    return batch->bytes + batch->queued_bytes;
}

// An IPv6 socket addresses IPv4 hosts with IPv4-mapped addresses.
static cuv_address map_to_socket_family(const cuv_udp *udp, const cuv_address *to) {
    if (udp->family != 6 || to->family != 4) return *to;
    cuv_address mapped = {.port = to->port, .family = 6, .bytes = {[10] = 0xff, [11] = 0xff}};
    memcpy(mapped.bytes + 12, to->bytes, 4);
    return mapped;
}

bool cuv_udp_send_room(cuv_udp *udp, const cuv_address *source, const cuv_address *to, size_t count) {
    cuv_udp_batch *batch = udp->loop->udp;
    cuv_address target = {0};
    if (!udp->is_connected) target = map_to_socket_family(udp, to);
    if (!udp->is_connected && target.family != udp->family) {
        count_lost_packets(udp, 1);
        return false;
    }

    CUV_ASSERT(batch->queued < QUEUED && batch->queued_bytes + count <= QUEUED_BYTES);   // cuv_udp_room came first
    queued_packet *next = &batch->packets[batch->queued++];
    *next = (queued_packet){.udp = udp, .to = target, .at = batch->queued_bytes, .count = (uint32_t)count};
    if (source && source->family == to->family) next->source = *source;
    batch->queued_bytes += (uint32_t)count;
    cuv_loop_flush(udp->loop, &batch->flush);
    return true;
}

bool cuv_udp_send(
    cuv_udp *udp, const cuv_address *source, const cuv_address *to, const uint8_t *bytes, size_t count) {
    uint8_t *room = cuv_udp_room(udp, count);
    if (!room) {
        count_lost_packets(udp, 1);
        return false;
    }
    if (count > 0) memcpy(room, bytes, count);
    return cuv_udp_send_room(udp, source, to, count);
}

// Receiving.

// Reads the source address. An IPv4-mapped address becomes IPv4, so that a client has one address on any socket.
static int read_source_address(const struct msghdr *head, cuv_address *from) {
    static const uint8_t mapped[12] = {[10] = 0xff, [11] = 0xff};
    int error = cuv_address_from_socket(from, head->msg_name);
    if (error < 0 || from->family != 6 || memcmp(from->bytes, mapped, sizeof mapped) != 0) return error;
    cuv_address four = {.family = 4, .port = from->port};
    memcpy(four.bytes, from->bytes + sizeof mapped, 4);
    *from = four;
    return 0;
}

// Returns the size of the packets that the kernel has coalesced into a message, and writes the local address that they
// were sent to.
static size_t read_ancillary_data(struct msghdr *head, size_t count, cuv_address *destination) {
    int size = 0;
    *destination = (cuv_address){0};
    for (struct cmsghdr *value = CMSG_FIRSTHDR(head); value; value = CMSG_NXTHDR(head, value)) {
        if (value->cmsg_level == IPPROTO_UDP && value->cmsg_type == CUV_UDP_RECEIVED_SIZE) {
            memcpy(&size, CMSG_DATA(value), sizeof size);
        } else if (value->cmsg_level == IPPROTO_IP && value->cmsg_type == IP_PKTINFO) {
            // Unlike the address in the packet's header, this one is not a broadcast address.
            struct in_pktinfo four;
            memcpy(&four, CMSG_DATA(value), sizeof four);
            // Darwin reports only the header's address.
            in_addr_t local = four.ipi_spec_dst.s_addr ? four.ipi_spec_dst.s_addr : four.ipi_addr.s_addr;
            if (local == INADDR_BROADCAST || IN_MULTICAST(ntohl(local))) continue;
            destination->family = 4;
            memcpy(destination->bytes, &local, 4);
        } else if (value->cmsg_level == IPPROTO_IPV6 && value->cmsg_type == IPV6_PKTINFO) {
            struct in6_pktinfo six;
            memcpy(&six, CMSG_DATA(value), sizeof six);
            if (IN6_IS_ADDR_V4MAPPED(&six.ipi6_addr) || IN6_IS_ADDR_MULTICAST(&six.ipi6_addr)) continue;
            destination->family = 6;
            destination->scope = IN6_IS_ADDR_LINKLOCAL(&six.ipi6_addr) ? six.ipi6_ifindex : 0;
            memcpy(destination->bytes, &six.ipi6_addr, 16);
        }
    }
    return size > 0 ? (size_t)size : count;
}

static void deliver_message(cuv_udp *udp, cuv_udp_message *message) {
    struct msghdr *head = &message->head;
    cuv_address from;
    if (head->msg_flags & MSG_TRUNC || read_source_address(head, &from) < 0) {
        count_lost_packets(udp, 1);
        return;
    }

    const uint8_t *bytes = head->msg_iov->iov_base;
    size_t left = message->length;
    size_t each = read_ancillary_data(head, left, &udp->loop->udp->destination);
    do {
        size_t count = left < each ? left : each;
        udp->events->on_packet(udp->poll.data, udp, bytes, count, &from);
        bytes += count;
        left -= count;
    } while (left > 0 && !udp->closing);
}

const cuv_address *cuv_udp_destination(const cuv_udp *udp) { return &udp->loop->udp->destination; }

static int receive_batch(cuv_udp *udp) {
    cuv_udp_batch *batch = udp->loop->udp;
    for (int i = 0; i < BATCH; i++) {
        batch->spans[i] = (struct iovec){batch->received[i] + CUV_UDP_HEADROOM, SLOT};
        batch->heads[i].head = (struct msghdr){
            .msg_name = &batch->from[i], .msg_namelen = sizeof batch->from[i], .msg_iov = &batch->spans[i],
            .msg_iovlen = 1, .msg_control = batch->controls[i].bytes, .msg_controllen = sizeof batch->controls[i]};
    }
    int count = cuv_udp_fd_receive(udp->fd, batch->heads, BATCH);
    for (int i = 0; i < count && !udp->closing; i++) deliver_message(udp, &batch->heads[i]);
    return count;
}

static void report_unreachable(cuv_udp *udp, int error) {
    if (udp->events->on_unreachable) udp->events->on_unreachable(udp->poll.data, udp, error);
}

static void on_readable(uv_poll_t *poll, int status, int events) {
    cuv_udp *udp = CUV_CONTAINER(poll, cuv_udp, poll);
    (void)events;
    if (status < 0) {
        // libuv stops polling a socket that has an error, such as an ICMP reply from the peer's machine.
        int error = cuv_udp_fd_take_errors(udp->fd);
        uv_poll_start(poll, UV_READABLE, on_readable);
        if (error < 0) report_unreachable(udp, error);
        return;
    }

    for (int round = 0; round < ROUNDS && !udp->closing; round++) {
        int count = receive_batch(udp);
        send_queued_packets(udp->loop->udp);
        if (count < 0) report_unreachable(udp, count);
        if (count < BATCH) return;
    }
}

// Opening and closing.

static int configure_and_bind(int fd, const cuv_address *at, uint32_t members) {
    struct sockaddr_storage address;
    socklen_t length = cuv_address_to_socket(at, &address);
    int off = 0;
    int on = 1;
    fcntl(fd, F_SETFD, FD_CLOEXEC);
    if (members > 1) setsockopt(fd, SOL_SOCKET, SO_REUSEPORT, &on, sizeof on);
    if (at->family == 6) setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &off, sizeof off);
    return bind(fd, (struct sockaddr *)&address, length) < 0 ? -errno : 0;
}

static int bound_socket(const cuv_address *at, uint32_t members, int *error) {
    *error = UV_EAFNOSUPPORT;
    if (at->family != 4 && at->family != 6) return -1;
    int fd = socket(at->family == 4 ? AF_INET : AF_INET6, SOCK_DGRAM, 0);
    *error = fd < 0 ? -errno : 0;
    if (fd < 0) return -1;
    *error = configure_and_bind(fd, at, members);
    if (*error == 0 && members > 1) *error = cuv_udp_fd_attach_reuseport_filter(fd, members);
    if (*error == 0) return fd;
    close(fd);
    return -1;
}

static bool ensure_batch(cuv_loop *loop) {
    if (loop->udp) return true;
    loop->udp = malloc(sizeof *loop->udp);   // only the pages that are used become resident
    if (!loop->udp) return false;
    loop->udp->queued = 0;
    loop->udp->queued_bytes = 0;
    loop->udp->flush = (cuv_hook){.run = on_flush};
    return true;
}

cuv_udp *cuv_udp_bind(
    cuv_loop *loop, const cuv_address *at, uint32_t members, const cuv_udp_events *events, void *ctx, int *error) {
    int fd = bound_socket(at, members, error);
    if (fd < 0) return NULL;

    cuv_udp *udp = ensure_batch(loop) ? cuv_object_take(loop, sizeof *udp) : NULL;
    *error = udp ? uv_poll_init(&loop->uv, &udp->poll, fd) : CUV_E_NO_MEMORY;
    if (*error < 0) {
        close(fd);
        if (udp) cuv_object_give(loop, udp, sizeof *udp);
        return NULL;
    }

    udp->loop = loop;
    udp->fd = fd;
    udp->events = events;
    udp->poll.data = ctx;
    udp->family = at->family;
    loop->counts.datagrams++;

    uv_poll_start(&udp->poll, UV_READABLE, on_readable);
    return udp;
}

int cuv_udp_connect(cuv_udp *udp, const cuv_address *to) {
    struct sockaddr_storage address;
    socklen_t length = cuv_address_to_socket(to, &address);
    if (connect(udp->fd, (struct sockaddr *)&address, length) < 0) return -errno;
    udp->is_connected = true;
    return 0;
}

int cuv_udp_address(const cuv_udp *udp, cuv_address *out) {
    return cuv_socket_address(udp->fd, getsockname, out);
}

void cuv_udp_report_all_errors(cuv_udp *udp) { cuv_udp_fd_report_all_errors(udp->fd, udp->family == 6); }

bool cuv_udp_track_destinations(cuv_udp *udp) {
    static const uint8_t any[16];
    cuv_address own;
    int on = 1;
    if (cuv_udp_address(udp, &own) < 0 || memcmp(own.bytes, any, sizeof any) != 0) return false;
    setsockopt(udp->fd, IPPROTO_IP, IP_PKTINFO, &on, sizeof on);
    if (udp->family == 6) setsockopt(udp->fd, IPPROTO_IPV6, IPV6_RECVPKTINFO, &on, sizeof on);
    return true;
}

void cuv_udp_tune_for_bulk(cuv_udp *udp) {
    int bytes = 5 << 18;   // holds bursts of 1,000 packets; the default of the system loses those of 100
    setsockopt(udp->fd, SOL_SOCKET, SO_RCVBUF, &bytes, sizeof bytes);
    setsockopt(udp->fd, SOL_SOCKET, SO_SNDBUF, &bytes, sizeof bytes);
    cuv_udp_fd_tune_for_bulk(udp->fd);
}

cuv_loop *cuv_udp_loop(const cuv_udp *udp) { return udp->loop; }

uint64_t cuv_udp_lost(const cuv_udp *udp) { return udp->lost; }

static void on_closed(uv_handle_t *handle) {
    cuv_udp *udp = CUV_CONTAINER(handle, cuv_udp, poll);
    udp->loop->counts.datagrams--;
    udp->events->on_closed(udp->poll.data, udp);
    cuv_object_give(udp->loop, udp, sizeof *udp);
}

void cuv_udp_close(cuv_udp *udp) {
    if (udp->closing) return;
    send_queued_packets(udp->loop->udp);
    udp->closing = true;
    uv_close((uv_handle_t *)&udp->poll, on_closed);
    close(udp->fd);
}
