// SPDX-License-Identifier: MIT
// UDP clients and services as streams, so that policies, flows and WebSockets treat them like everything else. In such
// a packet stream, two bytes with its length precede each packet. What cannot be passed on at once is dropped. Loop
// thread only.
#ifndef CUV_PACKETS_H
#define CUV_PACKETS_H

#include "cuv_udp.h"

/// A UDP port whose clients are streams: one for each address and port. It exists until cuv_packet_port_close.
typedef struct cuv_packet_port cuv_packet_port;

/// Called with the stream of a new client, which is open and has no owner yet: set one before this call returns.
typedef void (*cuv_on_packet_client)(void *ctx, cuv_stream *stream, const cuv_address *from);

/// Listens at an address. A client that sends and gets nothing for 5 minutes has ended. Until it has sent again after
/// the first answer, it gets a few packets only: whoever forges addresses needs more than one packet for a flood.
/// Returns NULL with *error set on failure. Loop thread only.
cuv_packet_port *cuv_packet_listen(
    cuv_loop *loop, const cuv_address *at, cuv_on_packet_client on_client, void *ctx, int *error);

/// Aborts all clients. on_client is not called any more. Loop thread only.
void cuv_packet_port_close(cuv_packet_port *port);

/// What the socket to a UDP service reports.
typedef struct cuv_packet_service {
    /// Called once, when the service's machine says that nothing listens at the address. The stream goes on.
    void (*on_refused)(void *ctx);
    /// Called as the last call.
    void (*on_closed)(void *ctx);
} cuv_packet_service;

/// Creates a stream to the service at an address. It is open and has no owner yet: set one before the loop continues.
/// `events` must outlive the socket (static). Returns NULL with *error set on failure: ctx then gets no call. Loop
/// thread only.
cuv_stream *cuv_packet_dial(
    cuv_loop *loop, const cuv_address *to, const cuv_packet_service *events, void *ctx, int *error);

// Packets need not take a stream: two processes can also send them to each other as encrypted datagrams. A node offers
// that with some bytes at the start of the stream.

enum { CUV_PACKET_OFFER_SIZE = 90 };

/// Opens the port for the datagrams of this loop's clients. `members` loops share it; this one is number `member`, and
/// they open it in this order. Returns 0 or an error. Loop thread only.
int cuv_packet_listen_sealed(cuv_loop *loop, const cuv_address *at, uint32_t member, uint32_t members);

/// Takes the call of cuv_packet_listen_sealed back. Clients that use the port keep it open. Loop thread only.
void cuv_packet_close_sealed(cuv_loop *loop);

/// Counts the bytes that travel as datagrams instead of in the stream. It must stay valid until the stream has closed.
typedef struct cuv_packet_count {
    uint64_t sent;       ///< instead of being read
    uint64_t received;   ///< instead of being written
} cuv_packet_count;

/// Writes an offer of datagrams to `out`. The caller must send it to the peer before the stream's packets.
/// reached: the address at which the peer reaches this node's port for datagrams.
/// Returns false if the stream is of another kind. Loop thread only.
bool cuv_packet_offer(
    cuv_stream *stream, const cuv_address *reached, cuv_packet_count *count, uint8_t out[CUV_PACKET_OFFER_SIZE]);

/// Accepts an offer as the first bytes that are written to the stream. node: where datagrams may reach the node,
/// besides the address in its offer. No effect on streams of other kinds. Loop thread only.
void cuv_packet_expect_offer(cuv_stream *stream, const cuv_address *node, cuv_packet_count *count);

#endif
