// SPDX-License-Identifier: MIT
// Sends the packets of UDP clients as encrypted datagrams between two processes, so that a lost packet delays no other.
// docs/reference/protocol.md has the format. Loop thread only.
//
// A node sends an offer through the stream: keys and its address. The other side accepts it and tests whether datagrams
// arrive. Each side sends datagrams as long as the other one answers its probes, and uses the stream otherwise.
#ifndef SEALED_H
#define SEALED_H

#include "cuv_packets.h"

/// An encrypted datagram session with one other process: its keys and the peer's address. It carries either a single
/// client, which uses the session's id, or many clients that each have their own number.
typedef struct cuv_sealed_session cuv_sealed_session;

/// One of the clients that share a session, identified by its number. Callers embed it in their own struct.
typedef struct cuv_sealed_client {
    struct cuv_sealed_client *next;   // in the same slot of the table
    cuv_sealed_session *sealed;
    uint32_t number;                  // 31 bits
} cuv_sealed_client;

typedef struct cuv_sealed_events {
    /// Called with each packet from the peer. The CUV_UDP_HEADROOM bytes before `bytes` may be overwritten. `client` is
    /// NULL if the session carries a single client.
    void (*on_packet)(void *ctx, cuv_sealed_client *client, const uint8_t *bytes, size_t count);
    /// Called when cuv_sealed_is_reachable changes, even inside the functions below, so it must not call them. May be
    /// NULL.
    void (*on_path_change)(void *ctx);
    /// Whether to probe the path MTU before the first large packet, so that a first burst does not overflow the
    /// stream's queue. This is too expensive for sessions that carry a single client.
    bool probes_early;
    /// The side that accepts the offer sends its first probe only with this many packets after the offer.
    uint8_t probe_delay;
} cuv_sealed_events;

/// Returns whether a length prefix marks an offer. No packet has the length 65535.
static inline bool cuv_sealed_is_offer(const uint8_t *head) { return head[0] == 255 && head[1] == 255; }

/// Creates a session with new keys, and writes the offer for the peer to `out`. `reached` is the address at which the
/// peer reaches this node; it is omitted if this loop has no datagram port. Returns NULL when out of memory.
cuv_sealed_session *cuv_sealed_create_offer(
    cuv_loop *loop, const cuv_address *reached, const cuv_sealed_events *events, void *ctx,
    uint8_t out[CUV_PACKET_OFFER_SIZE]);

/// Uses the keys of an offer. node_address: another address where the node may be. permits: limits where datagrams go,
/// or NULL. Returns NULL if the offer has an unknown form, or when out of memory.
cuv_sealed_session *cuv_sealed_accept_offer(
    cuv_loop *loop, const uint8_t offer[CUV_PACKET_OFFER_SIZE], const cuv_address *node_address,
    cuv_destination_filter permits, const cuv_sealed_events *events, void *ctx);

uint32_t cuv_sealed_session_id(const cuv_sealed_session *sealed);

/// Adds a client. The side that made the offer passes 0 to get a random number. Returns false if the number is in use.
bool cuv_sealed_add_client(cuv_sealed_session *sealed, cuv_sealed_client *client, uint32_t number);
void cuv_sealed_remove_client(cuv_sealed_client *client);
/// Returns the client that was added with this number, or NULL.
cuv_sealed_client *cuv_sealed_find_client(cuv_sealed_session *sealed, uint32_t number);

/// Sends a packet as a datagram; `client` is NULL if the session carries a single client. Returns false if the caller
/// must send it through the stream instead.
bool cuv_sealed_send(cuv_sealed_session *sealed, const cuv_sealed_client *client, const uint8_t *bytes, size_t count);

/// Records that the peer has sent a packet of `count` bytes through the stream, which suggests that datagrams no longer
/// arrive.
void cuv_sealed_record_tcp_fallback(cuv_sealed_session *sealed, size_t count);

/// Returns when the last datagram of the other side arrived, by the loop's clock; 0: none has.
uint64_t cuv_sealed_last_received_ms(const cuv_sealed_session *sealed);

/// Returns whether datagrams arrive at the other side.
bool cuv_sealed_is_reachable(const cuv_sealed_session *sealed);

/// Erases the keys and frees the object. Remove the clients first.
void cuv_sealed_free(cuv_sealed_session *sealed);

#endif
