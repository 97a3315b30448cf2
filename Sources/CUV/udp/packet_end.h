// SPDX-License-Identifier: MIT
// The way of a UDP client through a process: two ends that pass packets to each other. An end is a client of a port, a
// socket to a service, a client in a channel, or a stream. Loop thread only.
#ifndef PACKET_END_H
#define PACKET_END_H

#include "cuv_packets.h"

enum {
    PACKET_QUEUE = 4096,        ///< bytes of one client in a queue; old packets are worth less than no packets
    PACKET_BURST = 256 << 10,   ///< the same at the start of its session; the largest GELF message has 180 kB
    PACKET_BURSTS = 4 << 20,    ///< bytes of all such bursts
};

typedef struct packet_end packet_end;

typedef struct packet_end_ops {
    /// Sends a packet, or drops it. Before it, CUV_UDP_HEADROOM bytes are free.
    void (*send)(packet_end *end, const uint8_t *bytes, size_t count);
    /// The other end has gone, with an error or with 0. May free this one.
    void (*close)(packet_end *end, int error);
    /// The other end sends to another address from now on. May be NULL.
    void (*moved)(packet_end *end, const cuv_address *to);
} packet_end_ops;

struct packet_end {
    const packet_end_ops *ops;
    packet_end *other;   // NULL after it has gone
};

/// Passes on a packet that has arrived at this end, which may be gone afterwards.
static inline void packet_pass(packet_end *end, const uint8_t *bytes, size_t count) {
    if (end->other) end->other->ops->send(end->other, bytes, count);
}

/// Tells the other end that this one goes. Further calls have no effect.
static inline void packet_leave(packet_end *end, int error) {
    packet_end *other = end->other;
    if (!other) return;
    end->other = other->other = NULL;
    other->ops->close(other, error);
}

/// Returns a stream that is the other end of `end`. It is not open and has no owner. Returns NULL when out of memory.
cuv_stream *packet_stream_new(cuv_loop *loop, packet_end *end);

/// Keeps a burst of packets, for a limited time, until the stream is read for the first time or joined.
/// all_waiting: counts the bytes of all streams that share PACKET_BURSTS. It must be valid until the other end leaves.
void packet_stream_await_session(cuv_stream *stream, size_t *all_waiting);

/// Returns the other end of a stream; NULL if it has gone, or if the stream is of another kind.
packet_end *packet_stream_other(const cuv_stream *stream);

/// Returns the stream that `end` is, or NULL for other ends.
cuv_stream *packet_stream_of(packet_end *end);

/// Lets the other ends of two streams pass packets to each other, beginning with those that wait. Closes both streams.
void packet_streams_join(cuv_stream *one, cuv_stream *two);

#endif
