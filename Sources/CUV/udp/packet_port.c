// SPDX-License-Identifier: MIT
// A public UDP port. All clients share its socket, and are told apart by their addresses. Loop thread only.
#include <stdlib.h>
#include <string.h>

#include "core/stream_core.h"
#include "cuv_timer.h"
#include "packet_end.h"

enum {
    BUCKETS = 4096,             // slots in the table of clients
    MAX_CLIENTS = 20000,        // clients of a port
    MAX_UNPROVEN = 1000,        // unproven clients of a port
    UNPROVEN_PACKETS = 4,       // replies to one unproven client
    UNPROVEN_BYTES = 1 << 16,   // bytes per second to all unproven clients of a network
    NETWORKS = 1024,            // slots for those sums; networks with the same hash share one
    FREE_BYTES = 2000000,       // bytes that any client can get in a second
    MAX_AMPLIFICATION = 50,     // additional bytes for each byte that the client sent in the previous second
    IDLE_MS = 300000,
    UNPROVEN_IDLE_MS = 15000,
    CROWDED_IDLE_MS = 5000,     // idle timeout of unproven clients above MAX_UNPROVEN, on a port without limits
    ACTIVE_MS = 1000,           // a client with a packet in this time may be waiting for a reply
    EVICTION_TRIES = 16,        // active clients that make_room_for_client skips before it evicts one
    REPORT_MS = 60000,          // between two reports of a limit
    SWEEP_MS = 10000,
    CROWDED_SWEEP_MS = 1000,
    REFUSALS = 256,             // slots for refused clients; a new one replaces the one in its slot
    REFUSAL_MS = 1000,          // a refused client is not checked or logged again for this long
};

typedef struct port_client {
    packet_pipe_end end;
    cuv_packet_port *port;
    struct port_client *next;     // in the same slot of the table
    cuv_address peer;
    uint32_t moved_ms;            // when the last packet was received or sent; wraps around
    uint32_t second, left;        // `left`: bytes that the client can still get in `second`
    uint32_t sent : 24;           // bytes that it has sent in that second, up to about FREE_BYTES
    uint32_t answers : 7;         // packets to a client that is not proven
    uint32_t proven : 1;          // it has sent again after a reply, so its address is not spoofed
    cuv_address local[];          // only on a wildcard port: the local address that the client has sent to
} port_client;

// The bytes that were sent to the unproven clients of a network in one second.
typedef struct network_usage {
    uint32_t second, bytes;
} network_usage;

typedef struct refused_client {
    cuv_address peer;
    uint64_t until_ms;
} refused_client;

// The source address of a UDP packet can be spoofed, so an attacker could make a service flood a third party
// (amplification). A client is therefore unproven until it sends again after a reply. An unproven client gets only a
// few packets, shares a byte limit with its network, expires early, and is evicted when the port is full. Any client,
// proven or not, has a rate limit that grows with what it sends. A port without `is_limited` applies no reply or rate
// limit.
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
    uint32_t next_bucket;         // the slot where make_room_for_client continues its search
    network_usage networks[NETWORKS];
    refused_client refusals[REFUSALS];
    port_client *buckets[BUCKETS];
};

static port_client **bucket_of(cuv_packet_port *port, const cuv_address *peer) {
    uint64_t halves[2], hash = peer->port;
    memcpy(halves, peer->bytes, sizeof halves);
    for (int i = 0; i < 2; i++) {
        hash = (hash * 0x9e3779b97f4a7c15u ^ halves[i]) * 0x9e3779b97f4a7c15u;
        hash ^= hash >> 32;
    }
    return &port->buckets[(hash * 0x9e3779b97f4a7c15u >> 32) % BUCKETS];
}

// Returns the client of the packet that is being received.
static port_client *find_client(cuv_packet_port *port, const cuv_address *peer) {
    for (port_client *client = *bucket_of(port, peer); client; client = client->next) {
        if (!cuv_address_is_same(&client->peer, peer)) continue;
        if (!port->is_wildcard || cuv_address_is_same(client->local, cuv_udp_destination(port->udp))) return client;
    }
    return NULL;
}

static size_t client_size(const cuv_packet_port *port) {
    return sizeof(port_client) + (port->is_wildcard ? sizeof(cuv_address) : 0);
}

static uint32_t idle_ms(const port_client *client, uint64_t now) { return (uint32_t)now - client->moved_ms; }

static void mark_client_proven(port_client *client) {
    CUV_ASSERT(!client->proven && client->port->unproven > 0);
    client->proven = true;
    client->port->unproven--;
}

static void report_limit(cuv_packet_port *port, cuv_amplification_limit limit) {
    uint64_t now = cuv_loop_now_ms(port->loop);
    if (now < port->next_report_ms[limit]) return;
    port->next_report_ms[limit] = now + REPORT_MS;
    port->events->on_limit(port->ctx, limit);
}

static void close_client(packet_pipe_end *end, int error) {
    port_client *client = (port_client *)end;
    cuv_packet_port *port = client->port;
    port_client **at = bucket_of(port, &client->peer);
    while (*at != client) at = &(*at)->next;
    *at = client->next;
    CUV_ASSERT(port->count > 0 && port->unproven <= port->count);
    port->count--;
    if (!client->proven) port->unproven--;
    packet_unlink(end, error);
    cuv_object_give(port->loop, client, client_size(port));
}

// Sending to clients.

// Returns the slot of an address's network: a /24 for IPv4 or a /56 for IPv6, the size of one provider's customer.
static uint32_t network_slot(const cuv_address *address) {
    uint32_t hash = 2166136261u;
    for (int i = 0; i < (address->family == 4 ? 3 : 7); i++) hash = (hash ^ address->bytes[i]) * 16777619u;
    return (hash ^ hash >> 15) % NETWORKS;
}

// Returns whether the rate limit allows sending `count` bytes to the client, and deducts them if so. The limit grows
// with what the client sent in the previous second, because UDP has no other sign that it still wants packets.
static bool consume_rate_credit(port_client *client, uint32_t second, size_t count) {
    if (client->second != second) {
        uint32_t sent = client->sent < FREE_BYTES ? client->sent : FREE_BYTES;
        client->left = FREE_BYTES + MAX_AMPLIFICATION * sent;
        client->second = second;
        client->sent = 0;
    }
    if (count > client->left) return false;
    client->left -= (uint32_t)count;
    return true;
}

// Returns whether an unproven client may get this packet, and counts the packet if so.
static bool consume_unproven_credit(port_client *client, uint32_t second, size_t count) {
    network_usage *sum = &client->port->networks[network_slot(&client->peer)];
    if (sum->second != second) *sum = (network_usage){.second = second};
    if (client->answers == UNPROVEN_PACKETS || sum->bytes + count > UNPROVEN_BYTES) {
        report_limit(client->port, client->answers == UNPROVEN_PACKETS ? CUV_LIMIT_REPLIES : CUV_LIMIT_NETWORK);
        return false;
    }
    sum->bytes += (uint32_t)count;
    client->answers++;
    return true;
}

static void send_to_client(packet_pipe_end *end, const uint8_t *bytes, size_t count) {
    port_client *client = (port_client *)end;
    cuv_packet_port *port = client->port;
    uint64_t now = cuv_loop_now_ms(port->loop);
    uint32_t second = (uint32_t)(now / 1000);

    if (port->is_limited) {
        if (!client->proven && !consume_unproven_credit(client, second, count))
            return cuv_udp_drop(CUV_DROP_UNPROVEN, 1);
        if (!consume_rate_credit(client, second, count)) {
            report_limit(port, CUV_LIMIT_RATE);
            return cuv_udp_drop(CUV_DROP_RATE, 1);
        }
    } else if (!client->proven && ++client->answers > UNPROVEN_PACKETS) {
        // On a port without limits, a client gets the longer idle timeout after several replies. A second request is
        // not enough, because DNS resolvers reuse their source ports for unrelated lookups.
        mark_client_proven(client);
    }

    client->moved_ms = (uint32_t)now;
    cuv_udp_send(port->udp, port->is_wildcard ? client->local : NULL, &client->peer, bytes, count);
}

static const packet_pipe_end_ops client_ops = {.send = send_to_client, .close = close_client};

// Receiving from clients.

// Evicts an unproven client if the port is full, an idle one if possible. Returns whether a new client fits.
static bool make_room_for_client(cuv_packet_port *port) {
    if (port->count < MAX_CLIENTS && (port->unproven < MAX_UNPROVEN || !port->is_limited)) return true;

    uint64_t now = cuv_loop_now_ms(port->loop);
    for (uint32_t tries = cuv_smaller(port->unproven, EVICTION_TRIES); tries > 0;) {
        port->next_bucket = (port->next_bucket + 1) % BUCKETS;
        for (port_client *client = port->buckets[port->next_bucket]; client; client = client->next) {
            bool is_active = idle_ms(client, now) < ACTIVE_MS;
            if (client->proven || (is_active && --tries > 0)) continue;
            if (is_active && client->answers == 0 && port->count < MAX_CLIENTS) report_limit(port, CUV_LIMIT_SESSIONS);
            close_client(&client->end, CUV_E_ABORTED);
            return true;
        }
    }
    return false;
}

// Adds a client and passes its stream to the owner. Returns NULL if there is no room, or if the owner refuses it.
static port_client *add_client(cuv_packet_port *port, const cuv_address *from) {
    port_client *client = make_room_for_client(port) ? cuv_object_take(port->loop, client_size(port)) : NULL;
    if (!client) return NULL;

    port_client **bucket = bucket_of(port, from);
    *client = (port_client){.end.ops = &client_ops, .port = port, .peer = *from, .next = *bucket};
    *bucket = client;
    port->count++;
    if (++port->unproven == MAX_UNPROVEN + 1) cuv_timer_arm(port->timer, CROWDED_SWEEP_MS);

    cuv_address to = port->address;
    if (port->is_wildcard) {
        *client->local = *cuv_udp_destination(port->udp);
        if (client->local->family != 0) to = *client->local;
        to.port = port->address.port;
    }

    cuv_stream *stream = packet_stream_new(port->loop, &client->end);
    if (stream) {
        packet_stream_buffer_until_read(stream, &port->waiting);
        port->events->on_client(port->ctx, stream, from, &to);
    } else {
        close_client(&client->end, CUV_E_NO_MEMORY);
    }
    return find_client(port, from);
}

// Like add_client, but returns NULL at once for a client that was refused within REFUSAL_MS.
static port_client *add_client_unless_refused(cuv_packet_port *port, const cuv_address *from) {
    refused_client *last = &port->refusals[(bucket_of(port, from) - port->buckets) % REFUSALS];
    uint64_t now = cuv_loop_now_ms(port->loop);
    if (now < last->until_ms && cuv_address_is_same(&last->peer, from)) return NULL;
    port_client *client = add_client(port, from);
    if (!client) *last = (refused_client){*from, now + REFUSAL_MS};
    return client;
}

static void on_client_packet(void *ctx, cuv_udp *udp, const uint8_t *bytes, size_t count, const cuv_address *from) {
    cuv_packet_port *port = ctx;
    (void)udp;
    port_client *client = find_client(port, from);
    if (!client) client = add_client_unless_refused(port, from);
    if (!client) return cuv_udp_drop(CUV_DROP_REFUSED, 1);
    if (!client->proven && client->answers > 0 && port->is_limited) mark_client_proven(client);
    client->moved_ms = (uint32_t)cuv_loop_now_ms(port->loop);
    if (client->sent < FREE_BYTES) client->sent += (uint32_t)count;
    packet_forward(&client->end, bytes, count);
}

// The port.

static void expire_idle_clients(void *ctx) {
    cuv_packet_port *port = ctx;
    uint64_t now = cuv_loop_now_ms(port->loop);

    // An idle unproven client may be a finished DNS lookup, or a subscriber that waits for its next event. So a port
    // without limits expires such clients early only while there are many of them.
    bool is_crowded = port->unproven > MAX_UNPROVEN;
    uint64_t unproven_ms = is_crowded ? CROWDED_IDLE_MS : IDLE_MS;
    if (port->is_limited) unproven_ms = UNPROVEN_IDLE_MS;

    for (uint32_t i = 0; i < BUCKETS; i++)
        for (port_client *client = port->buckets[i], *next; client; client = next) {
            next = client->next;
            if (idle_ms(client, now) >= (client->proven ? IDLE_MS : unproven_ms)) close_client(&client->end, 0);
        }
    cuv_timer_arm(port->timer, port->unproven > MAX_UNPROVEN ? CROWDED_SWEEP_MS : SWEEP_MS);
}

static void on_port_closed(void *ctx, cuv_udp *udp) {
    cuv_packet_port *port = ctx;
    (void)udp;
    cuv_timer_free(&port->timer);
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

    port->timer = cuv_timer_new(loop, expire_idle_clients, port);
    if (port->timer) port->udp = cuv_udp_bind(loop, at, 1, &port_events, port, error);
    if (!port->udp) {
        on_port_closed(port, NULL);
        return NULL;
    }

    cuv_udp_tune_for_bulk(port->udp);
    cuv_udp_address(port->udp, &port->address);
    port->is_wildcard = cuv_udp_track_destinations(port->udp);
    cuv_timer_arm(port->timer, SWEEP_MS);
    return port;
}

cuv_address cuv_packet_port_address(const cuv_packet_port *port) { return port->address; }

void cuv_packet_port_close(cuv_packet_port *port) {
    for (uint32_t i = 0; i < BUCKETS; i++)
        while (port->buckets[i]) close_client(&port->buckets[i]->end, CUV_E_ABORTED);
    cuv_udp_close(port->udp);
}
