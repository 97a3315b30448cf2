// SPDX-License-Identifier: MIT
// The socket of one client to its UDP service. Loop thread only.
//
// UDP has no handshake, so only a packet shows that an address is unreachable. If the service has several, the first
// packets are kept for a moment and sent again to the next one.
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#include "core/buf.h"
#include "core/stream_core.h"
#include "cuv_timer.h"
#include "cw_big_endian.h"
#include "packet_end.h"

enum {
    MAX_HEADER = 52,    // PROXY protocol v2 with IPv6 addresses
    MAX_ADDRESSES = 16,
    KEEP_MS = 4000,     // Linux needs 3 s to report a host that is down
    LARGEST = 65507,    // bytes of the largest packet
};

// The state for trying the next address, if a service has several.
typedef struct failover {
    cuv_loop *loop;
    cuv_queue kept;         // packets that may not have arrived, each prefixed with its length
    cuv_timer *timer;       // discards the kept packets; NULL while there are none
    bool is_keeping;        // false once the address has replied, or has caused no error for KEEP_MS
    uint8_t failures;       // addresses that were unreachable for the kept packets
    uint8_t current, count;
    cuv_address addresses[];
} failover;

typedef struct service_socket {
    packet_pipe_end end;
    cuv_udp *udp;
    const cuv_packet_service_events *events;
    void *ctx;
    failover *failover;     // NULL with a single address
    uint8_t sockets;        // number of sockets: `udp`, and earlier ones that are still closing
    bool is_open;           // the caller has the stream
    bool has_outage;
    bool has_header;
    uint8_t header_count;   // 0 until the header has arrived
    uint8_t header[];       // MAX_HEADER bytes with has_header
} service_socket;

// Bytes of the kept packets of all clients.
static _Atomic size_t all_kept;

static const cuv_udp_events socket_events;

static size_t socket_struct_size(bool has_header) { return sizeof(service_socket) + (has_header ? MAX_HEADER : 0); }

// Sending.

static void send_now(service_socket *service, const uint8_t *bytes, size_t count) {
    size_t whole = service->header_count + count;
    uint8_t *room = cuv_udp_room(service->udp, whole);
    if (!room) return cuv_udp_drop(CUV_DROP_SYSTEM, 1);
    if (service->has_header) memcpy(room, service->header, service->header_count);
    if (count > 0) memcpy(room + service->header_count, bytes, count);
    cuv_udp_send_room(service->udp, NULL, NULL, whole);
}

static void discard_failover_packets(service_socket *service) {
    failover *state = service->failover;
    CUV_ASSERT(all_kept >= state->kept.count);
    all_kept -= state->kept.count;
    cuv_queue_clear(state->loop, &state->kept);
    cuv_timer_free(&state->timer);
    state->failures = 0;
}

static void stop_failover_buffering(void *ctx) {
    service_socket *service = ctx;
    discard_failover_packets(service);
    service->failover->is_keeping = false;
}

static void buffer_for_failover(service_socket *service, const uint8_t *bytes, size_t count) {
    failover *state = service->failover;
    size_t before = state->kept.count;
    size_t whole = CUV_UDP_HEADROOM + count;
    if (count > LARGEST || before + whole > PACKET_BURST || all_kept + whole > PACKET_BURSTS) return;
    uint8_t *packet = (uint8_t *)(uintptr_t)bytes - CUV_UDP_HEADROOM;
    write16(packet, (uint16_t)count);
    if (!state->timer) state->timer = cuv_timer_new(state->loop, stop_failover_buffering, service);
    if (!state->timer || cuv_queue_append(state->loop, &state->kept, packet, whole) < 0) return;
    all_kept += whole;
    if (before == 0) cuv_timer_arm(state->timer, KEEP_MS);
}

static void resend_failover_packets(service_socket *service) {
    cuv_queue *kept = &service->failover->kept;
    size_t count = kept->count;
    uint8_t *bytes = count > 0 ? malloc(count) : NULL;
    if (!bytes) return;

    cuv_queue_read(service->failover->loop, kept, bytes, count);
    all_kept -= count;
    for (size_t at = 0, size; at < count; at += CUV_UDP_HEADROOM + size) {
        size = read16(bytes + at);
        send_now(service, bytes + at + CUV_UDP_HEADROOM, size);
        buffer_for_failover(service, bytes + at + CUV_UDP_HEADROOM, size);
    }
    free(bytes);
}

static void send_to_service(packet_pipe_end *end, const uint8_t *bytes, size_t count) {
    service_socket *service = (service_socket *)end;
    if (service->has_header && service->header_count == 0) {
        if (count == 0 || count > MAX_HEADER) return cuv_udp_drop(CUV_DROP_INVALID, 1);
        memcpy(service->header, bytes, count);
        service->header_count = (uint8_t)count;
        return;
    }
    send_now(service, bytes, count);
    if (service->failover && service->failover->is_keeping) buffer_for_failover(service, bytes, count);
}

static void close_service(packet_pipe_end *end, int error) {
    (void)error;
    cuv_udp_close(((service_socket *)end)->udp);
}

static const packet_pipe_end_ops service_ops = {.send = send_to_service, .close = close_service};

// Addresses.

// Replaces the socket by one to this address. Returns 0, or an error and keeps the old one.
static int connect_to(cuv_loop *loop, service_socket *service, const cuv_address *to) {
    int error;
    cuv_udp *udp = cuv_udp_bind(loop, &(cuv_address){.family = to->family}, 1, &socket_events, service, &error);
    if (!udp) return error;

    service->sockets++;
    error = cuv_udp_connect(udp, to);
    if (error < 0) {
        cuv_udp_close(udp);
        return error;
    }

    cuv_udp_tune_for_bulk(udp);
    if (service->failover) cuv_udp_report_all_errors(udp);
    if (service->udp) cuv_udp_close(service->udp);
    service->udp = udp;
    return 0;
}

static void report_unreachable(service_socket *service, const cuv_address *address, int error, bool is_last) {
    service->events->on_unreachable(service->ctx, address, error, is_last && !service->has_outage);
    service->has_outage |= is_last;
}

// Moves to the next address that has a route. It stays at the current one if there is none.
static void switch_to_next_address(service_socket *service) {
    failover *state = service->failover;
    for (uint8_t step = 1; step < state->count; step++) {
        uint8_t next = (state->current + step) % state->count;
        if (connect_to(state->loop, service, &state->addresses[next]) < 0) {
            state->failures++;
            continue;
        }
        state->current = next;
        packet_pipe_end *other = service->end.other;
        if (other && other->ops->moved) other->ops->moved(other, &state->addresses[next]);
        return;
    }
}

static void on_unreachable(void *ctx, cuv_udp *udp, int error) {
    service_socket *service = ctx;
    failover *state = service->failover;
    (void)udp;
    if (!state) return report_unreachable(service, NULL, error, true);

    const cuv_address *failed = &state->addresses[state->current];
    state->failures++;
    switch_to_next_address(service);
    bool is_last = state->failures >= state->count;
    report_unreachable(service, failed, error, is_last);

    state->is_keeping = true;
    if (is_last) discard_failover_packets(service);
    else resend_failover_packets(service);
}

static void on_packet(void *ctx, cuv_udp *udp, const uint8_t *bytes, size_t count, const cuv_address *from) {
    service_socket *service = ctx;
    (void)udp;
    (void)from;
    if (service->failover && service->failover->is_keeping) stop_failover_buffering(service);
    packet_forward(&service->end, bytes, count);
}

// Opening and closing.

static void free_service(cuv_loop *loop, service_socket *service) {
    if (service->failover) {
        discard_failover_packets(service);
        free(service->failover);
    }
    if (service->is_open) service->events->on_closed(service->ctx);
    cuv_object_give(loop, service, socket_struct_size(service->has_header));
}

static void on_closed(void *ctx, cuv_udp *udp) {
    service_socket *service = ctx;
    CUV_ASSERT(service->sockets > 0);
    if (--service->sockets == 0) free_service(cuv_udp_loop(udp), service);
}

static const cuv_udp_events socket_events = {
    .on_packet = on_packet, .on_closed = on_closed, .on_unreachable = on_unreachable};

// Returns NULL when out of memory.
static failover *new_failover(cuv_loop *loop, const cuv_address *addresses, size_t count) {
    failover *state = calloc(1, sizeof *state + count * sizeof *addresses);
    if (!state) return NULL;
    state->loop = loop;
    state->is_keeping = true;
    state->count = (uint8_t)count;
    memcpy(state->addresses, addresses, count * sizeof *addresses);
    return state;
}

cuv_stream *cuv_packet_dial(
    cuv_loop *loop, const cuv_address *addresses, size_t count, bool has_header,
    const cuv_packet_service_events *events, void *ctx, cuv_address *chosen, int *error) {
    service_socket *service = cuv_object_take(loop, socket_struct_size(has_header));
    *error = CUV_E_NO_MEMORY;
    if (!service) return NULL;

    *service = (service_socket){.end.ops = &service_ops, .events = events, .ctx = ctx, .has_header = has_header};
    count = cuv_smaller(count, MAX_ADDRESSES);
    if (count > 1) service->failover = new_failover(loop, addresses, count);

    for (size_t i = 0; i < count && !service->udp; i++) {
        *error = connect_to(loop, service, &addresses[i]);
        *chosen = addresses[i];
        if (service->failover) service->failover->current = (uint8_t)i;
    }

    cuv_stream *stream = service->udp ? packet_stream_new(loop, &service->end) : NULL;
    if (!stream) {
        if (*error == 0) *error = CUV_E_NO_MEMORY;
        if (service->udp) cuv_udp_close(service->udp);
        if (service->sockets == 0) free_service(loop, service);
        return NULL;
    }

    service->is_open = true;
    return stream;
}
