// SPDX-License-Identifier: MIT
// The port of UDP clients, and its amplification limits. All clients share its socket, and are told apart by their
// addresses. Loop thread only.
#include <stdlib.h>
#include <string.h>

#include "core/stream_core.h"
#include "cuv_timer.h"
#include "packet_end.h"

enum {
    PLACES = 4096,              // slots in the table of clients
    MOST = 20000,               // clients of a port
    MOST_UNPROVEN = 1000,       // those of them that may have a forged address
    UNPROVEN_PACKETS = 4,       // to a client that may have a forged address
    UNPROVEN_BYTES = 1 << 16,   // to all such clients of a network in a second
    NETWORKS = 1024,            // slots for those sums; networks with the same hash share one
    FREE_BYTES = 2000000,       // bytes that any client can get in a second
    BYTES_FOR_ONE = 50,         // and that many more for each byte that it sent in the second before
    IDLE_MS = 300000,
    UNPROVEN_IDLE_MS = 15000,
    CROWDED_IDLE_MS = 5000,     // without limits: for unproven clients while there are more than MOST_UNPROVEN
    ACTIVE_MS = 1000,           // a client with a packet in this time may be waiting for a reply
    EVICTION_TRIES = 16,        // active clients that make_room passes over
    REPORT_MS = 60000,          // between two reports of a limit
    LOOK_MS = 10000,
    CROWDED_LOOK_MS = 1000,
    REFUSALS = 256,             // slots for refused clients; a new one replaces the one in its slot
    REFUSAL_MS = 1000,          // a refused client is not checked or logged again for this long
};

typedef struct port_client {
    packet_end end;
    cuv_packet_port *port;
    struct port_client *next;     // in the same slot of the table
    cuv_address peer;
    uint32_t moved_ms;            // when the last packet came or went; wraps around
    uint32_t second, left;        // the bytes that the client can still get in this second
    uint32_t sent : 24;           // and those that it has sent, up to about FREE_BYTES
    uint32_t answers : 7;         // packets to a client that is not proven
    uint32_t proven : 1;          // it has sent again after an answer, so the address is its own
    cuv_address local[];          // one, if the port is open on all addresses: where the client has sent to
} port_client;

// What unproven clients of a network got in a second.
typedef struct network {
    uint32_t second, bytes;
} network;

typedef struct refusal {
    cuv_address peer;
    uint64_t until_ms;
} refusal;

struct cuv_packet_port {
    cuv_udp *udp;
    cuv_loop *loop;
    const cuv_packet_port_events *events;
    void *ctx;
    cuv_timer *timer;
    cuv_address address;
    bool is_limited, is_wildcard;
    uint64_t next_report_ms[CUV_PACKET_LIMITS];
    size_t waiting;               // bytes of the bursts that wait for their sessions
    uint32_t count, unproven;
    uint32_t next_place;          // the slot where make_room continues its search
    network networks[NETWORKS];
    refusal refusals[REFUSALS];
    port_client *places[PLACES];
};

static port_client **place_of(cuv_packet_port *port, const cuv_address *peer) {
    uint64_t halves[2], hash = peer->port;
    memcpy(halves, peer->bytes, sizeof halves);
    for (int i = 0; i < 2; i++) {
        hash = (hash * 0x9e3779b97f4a7c15u ^ halves[i]) * 0x9e3779b97f4a7c15u;
        hash ^= hash >> 32;
    }
    return &port->places[(hash * 0x9e3779b97f4a7c15u >> 32) % PLACES];
}

// Returns the client of the packet that is being received.
static port_client *find(cuv_packet_port *port, const cuv_address *peer) {
    for (port_client *client = *place_of(port, peer); client; client = client->next) {
        if (!cuv_address_is_same(&client->peer, peer)) continue;
        if (!port->is_wildcard || cuv_address_is_same(client->local, cuv_udp_destination(port->udp))) return client;
    }
    return NULL;
}

static size_t client_size(const cuv_packet_port *port) {
    return sizeof(port_client) + (port->is_wildcard ? sizeof(cuv_address) : 0);
}

static uint32_t idle_ms(const port_client *client, uint64_t now) { return (uint32_t)now - client->moved_ms; }

static void prove(port_client *client) {
    client->proven = true;
    client->port->unproven--;
}

static void report(cuv_packet_port *port, cuv_packet_limit limit) {
    uint64_t now = cuv_loop_now_ms(port->loop);
    if (now < port->next_report_ms[limit]) return;
    port->next_report_ms[limit] = now + REPORT_MS;
    port->events->on_limit(port->ctx, limit);
}

static void end_client(packet_end *end, int error) {
    port_client *client = (port_client *)end;
    cuv_packet_port *port = client->port;
    port_client **at = place_of(port, &client->peer);
    while (*at != client) at = &(*at)->next;
    *at = client->next;
    port->count--;
    if (!client->proven) port->unproven--;
    packet_leave(end, error);
    cuv_object_give(port->loop, client, client_size(port));
}

// Sending to clients.

// An IPv4 network has 3 bytes here, and one of IPv6 has 7: what one customer of a provider has.
static uint32_t network_of(const cuv_address *address) {
    uint32_t hash = 2166136261u;
    for (int i = 0; i < (address->family == 4 ? 3 : 7); i++) hash = (hash ^ address->bytes[i]) * 16777619u;
    return (hash ^ hash >> 15) % NETWORKS;
}

// Limits what a client gets, as nobody knows whether it still wants it. The more it sends, the more it can get.
static bool has_credit(port_client *client, uint32_t second, size_t count) {
    if (client->second != second) {
        uint32_t sent = client->sent < FREE_BYTES ? client->sent : FREE_BYTES;
        client->left = FREE_BYTES + BYTES_FOR_ONE * sent;
        client->second = second;
        client->sent = 0;
    }
    if (count > client->left) return false;
    client->left -= (uint32_t)count;
    return true;
}

// Whether an unproven client may get this packet. Its address could be forged, and without a limit an attacker could
// make the service flood that address.
static bool may_answer(port_client *client, uint32_t second, size_t count) {
    network *sum = &client->port->networks[network_of(&client->peer)];
    if (sum->second != second) *sum = (network){.second = second};
    if (client->answers == UNPROVEN_PACKETS || sum->bytes + count > UNPROVEN_BYTES) {
        report(client->port, client->answers == UNPROVEN_PACKETS ? CUV_LIMIT_REPLIES : CUV_LIMIT_NETWORK);
        return false;
    }
    sum->bytes += (uint32_t)count;
    client->answers++;
    return true;
}

static void send_to_client(packet_end *end, const uint8_t *bytes, size_t count) {
    port_client *client = (port_client *)end;
    cuv_packet_port *port = client->port;
    uint64_t now = cuv_loop_now_ms(port->loop);
    uint32_t second = (uint32_t)(now / 1000);
    if (port->is_limited) {
        if (!client->proven && !may_answer(client, second, count)) return cuv_udp_drop(CUV_DROP_UNPROVEN, 1);
        if (!has_credit(client, second, count)) {
            report(port, CUV_LIMIT_RATE);
            return cuv_udp_drop(CUV_DROP_RATE, 1);
        }
    } else if (!client->proven && ++client->answers > UNPROVEN_PACKETS) {
        // Here only the idle timeout depends on it. A second packet would not do: resolvers reuse their ports.
        prove(client);
    }
    client->moved_ms = (uint32_t)now;
    cuv_udp_send_from(port->udp, port->is_wildcard ? client->local : NULL, &client->peer, bytes, count);
}

static const packet_end_ops client_ops = {.send = send_to_client, .close = end_client};

// Receiving from clients.

// Ends an unproven client if the port is full, an idle one if possible. Returns whether a new client fits.
static bool make_room(cuv_packet_port *port) {
    if (port->count < MOST && (port->unproven < MOST_UNPROVEN || !port->is_limited)) return true;
    uint64_t now = cuv_loop_now_ms(port->loop);
    for (uint32_t tries = cuv_smaller(port->unproven, EVICTION_TRIES); tries > 0;) {
        port->next_place = (port->next_place + 1) % PLACES;
        for (port_client *client = port->places[port->next_place]; client; client = client->next) {
            bool is_active = idle_ms(client, now) < ACTIVE_MS;
            if (client->proven || (is_active && --tries > 0)) continue;
            if (is_active && client->answers == 0 && port->count < MOST) report(port, CUV_LIMIT_SESSIONS);
            end_client(&client->end, CUV_E_ABORTED);
            return true;
        }
    }
    return false;
}

// Returns NULL if there is no room, or if the owner has refused the client.
static port_client *welcome(cuv_packet_port *port, const cuv_address *from) {
    port_client *client = make_room(port) ? cuv_object_take(port->loop, client_size(port)) : NULL;
    if (!client) return NULL;
    port_client **place = place_of(port, from);
    *client = (port_client){.end.ops = &client_ops, .port = port, .peer = *from, .next = *place};
    *place = client;
    port->count++;
    if (++port->unproven == MOST_UNPROVEN + 1) cuv_timer_arm(port->timer, CROWDED_LOOK_MS);
    cuv_address to = port->address;
    if (port->is_wildcard) {
        *client->local = *cuv_udp_destination(port->udp);
        if (client->local->family != 0) to = *client->local;
        to.port = port->address.port;
    }
    cuv_stream *stream = packet_stream_new(port->loop, &client->end);
    if (stream) {
        cuv_stream_mark_open(stream);
        packet_stream_await_session(stream, &port->waiting);
        port->events->on_client(port->ctx, stream, from, &to);
    } else {
        end_client(&client->end, CUV_E_NO_MEMORY);
    }
    return find(port, from);
}

// Like welcome, but returns NULL at once for a client that was refused within REFUSAL_MS.
static port_client *admit(cuv_packet_port *port, const cuv_address *from) {
    refusal *last = &port->refusals[(place_of(port, from) - port->places) % REFUSALS];
    uint64_t now = cuv_loop_now_ms(port->loop);
    if (now < last->until_ms && cuv_address_is_same(&last->peer, from)) return NULL;
    port_client *client = welcome(port, from);
    if (!client) *last = (refusal){*from, now + REFUSAL_MS};
    return client;
}

static void on_client_packet(void *ctx, cuv_udp *udp, const uint8_t *bytes, size_t count, const cuv_address *from) {
    cuv_packet_port *port = ctx;
    (void)udp;
    port_client *client = find(port, from);
    if (!client) client = admit(port, from);
    if (!client) return cuv_udp_drop(CUV_DROP_REFUSED, 1);
    if (!client->proven && client->answers > 0 && port->is_limited) prove(client);
    client->moved_ms = (uint32_t)cuv_loop_now_ms(port->loop);
    if (client->sent < FREE_BYTES) client->sent += (uint32_t)count;
    packet_pass(&client->end, bytes, count);
}

// The port.

static void look(void *ctx) {
    cuv_packet_port *port = ctx;
    uint64_t now = cuv_loop_now_ms(port->loop);
    // Each DNS lookup leaves a session behind, but a subscriber that waits for its next event looks the same.
    bool is_crowded = port->unproven > MOST_UNPROVEN;
    uint64_t unproven_ms = port->is_limited ? UNPROVEN_IDLE_MS : is_crowded ? CROWDED_IDLE_MS : IDLE_MS;
    for (uint32_t i = 0; i < PLACES; i++)
        for (port_client *client = port->places[i], *next; client; client = next) {
            next = client->next;
            if (idle_ms(client, now) >= (client->proven ? IDLE_MS : unproven_ms)) end_client(&client->end, 0);
        }
    cuv_timer_arm(port->timer, port->unproven > MOST_UNPROVEN ? CROWDED_LOOK_MS : LOOK_MS);
}

static void on_port_closed(void *ctx, cuv_udp *udp) {
    cuv_packet_port *port = ctx;
    (void)udp;
    cuv_timer_free(port->timer);
    free(port);
}

static const cuv_udp_events port_events = {.on_packet = on_client_packet, .on_closed = on_port_closed};

cuv_packet_port *cuv_packet_listen(
    cuv_loop *loop, const cuv_address *at, bool is_limited, const cuv_packet_port_events *events, void *ctx,
    int *error) {
    cuv_packet_port *port = calloc(1, sizeof *port);
    *error = CUV_E_NO_MEMORY;
    if (!port) return NULL;
    port->loop = loop;
    port->events = events;
    port->is_limited = is_limited;
    port->ctx = ctx;
    port->timer = cuv_timer_new(loop, look, port);
    if (port->timer) port->udp = cuv_udp_bind(loop, at, &port_events, port, error);
    if (!port->udp) {
        on_port_closed(port, NULL);
        return NULL;
    }
    cuv_udp_expect_much(port->udp);
    cuv_udp_address(port->udp, &port->address);
    port->is_wildcard = cuv_udp_track_destinations(port->udp);
    cuv_timer_arm(port->timer, LOOK_MS);
    return port;
}

cuv_address cuv_packet_port_address(const cuv_packet_port *port) { return port->address; }

void cuv_packet_port_close(cuv_packet_port *port) {
    for (uint32_t i = 0; i < PLACES; i++)
        while (port->places[i]) end_client(&port->places[i]->end, CUV_E_ABORTED);
    cuv_udp_close(port->udp);
}
