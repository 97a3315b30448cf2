// SPDX-License-Identifier: MIT
// Presents the packets of one UDP client as a stream, each prefixed with its length. If the stream leads to a forward
// or to another node, its packets can go as sealed datagrams instead. Loop thread only.
#include <stdlib.h>
#include <string.h>

#include "core/stream_core.h"
#include "cw_big_endian.h"
#include "packet_end.h"
#include "sealed.h"

// Packets that have waited this long for an agent are dropped, so that the service does not get outdated ones.
// Over a satellite link, a forward's first session needs 2.4 s to open.
enum { STALE_MS = 3000 };

typedef struct packet_stream {
    cuv_stream base;
    packet_pipe_end end;
    uint8_t head_count;           // how much of a packet's length was written
    uint8_t head[CUV_UDP_HEADROOM];
    uint32_t expiring;            // queued packets that expire at stale_ms
    uint8_t *rest;                // reassembles a packet that is written in parts, including its length; or NULL
    uint32_t rest_count;
    cuv_sealed_session *sealed;   // the datagram session that bypasses the stream, or NULL
    cuv_address node;             // another address of the node that offers datagrams; family 0: unknown
    cuv_destination_filter permits;  // NULL unless an offer can still come
    cuv_datagram_byte_counts *count;  // counts the bytes in datagrams; NULL without `sealed` and `permits`
    cuv_hook ending;
    uint64_t stale_ms;            // when the waiting packets expire; 0: never
    size_t *all_waiting;          // bytes buffered by all opening sessions of the port; NULL once this one is open
    size_t waiting;               // this stream's part of them
} packet_stream;

static packet_stream *stream_of_end(packet_pipe_end *end) { return CUV_CONTAINER(end, packet_stream, end); }

// From the other end to the reader.

void packet_stream_buffer_until_read(cuv_stream *base, size_t *all_waiting) {
    packet_stream *stream = (packet_stream *)base;
    stream->stale_ms = cuv_loop_now_ms(base->loop) + STALE_MS;
    stream->all_waiting = all_waiting;
    // If the buffered bytes reached the stream's limit, the reader would get them before read_start can drop stale
    // packets.
    cuv_stream_set_kept_limit(base, 2 * PACKET_BURST);
}

static void release_initial_buffer_quota(packet_stream *stream) {
    if (stream->all_waiting) *stream->all_waiting -= stream->waiting;
    stream->waiting = 0;
}

static void end_initial_buffering(packet_stream *stream) {
    release_initial_buffer_quota(stream);
    stream->all_waiting = NULL;
}

static void drop_stale_packets(packet_stream *stream) {
    if (stream->stale_ms == 0 || cuv_loop_now_ms(stream->base.loop) < stream->stale_ms) return;
    cuv_udp_drop(CUV_DROP_STALE, stream->expiring);
    stream->expiring = 0;
    cuv_stream_drop_kept(&stream->base);
    release_initial_buffer_quota(stream);
    stream->stale_ms = cuv_loop_now_ms(stream->base.loop) + STALE_MS;
}

static void read_start(cuv_stream *base) {
    packet_stream *stream = (packet_stream *)base;
    drop_stale_packets(stream);
    end_initial_buffering(stream);
    stream->stale_ms = 0;
    stream->expiring = 0;
}

// Returns whether a packet may wait in the stream, and counts it if so.
static bool reserve_queue_room(packet_stream *stream, size_t count) {
    size_t kept = cuv_stream_kept(&stream->base).count;
    size_t whole = CUV_UDP_HEADROOM + count;
    if (cuv_stream_wants(&stream->base) || kept == 0 || kept + count <= PACKET_QUEUE) return true;
    if (!stream->all_waiting || kept + whole > PACKET_BURST || *stream->all_waiting + whole > PACKET_BURSTS)
        return false;
    *stream->all_waiting += whole;
    stream->waiting += whole;
    return true;
}

static void deliver_packet(packet_pipe_end *end, const uint8_t *bytes, size_t count) {
    packet_stream *stream = stream_of_end(end);
    if (stream->sealed && cuv_sealed_send(stream->sealed, NULL, bytes, count)) {
        stream->count->sent += count;
        return;
    }

    drop_stale_packets(stream);
    if (!reserve_queue_room(stream, count)) return cuv_udp_drop(CUV_DROP_QUEUE, 1);

    uint8_t *packet = (uint8_t *)(uintptr_t)bytes - CUV_UDP_HEADROOM;
    write16(packet, (uint16_t)count);
    if (stream->stale_ms != 0) stream->expiring++;
    if (cuv_stream_deliver(&stream->base, packet, count + CUV_UDP_HEADROOM) < 0) cuv_stream_abort(&stream->base);
}

// From the writer to the other end.

static void on_sealed_packet(void *ctx, cuv_sealed_client *client, const uint8_t *bytes, size_t count) {
    packet_stream *stream = ctx;
    (void)client;
    stream->count->received += count;
    packet_forward(&stream->end, bytes, count);
}

// A resolver's session ends after two responses, for A and AAAA, and would only pay for the probes.
static const cuv_sealed_events sealed_events = {.on_packet = on_sealed_packet, .probe_delay = 3};

static size_t record_length(const uint8_t *head) {
    return cuv_sealed_is_offer(head) ? CUV_PACKET_OFFER_SIZE - CUV_UDP_HEADROOM : read16(head);
}

// Handles a complete record: a packet, or an offer of datagrams. An offer is accepted only as the first record.
static void handle_record(packet_stream *stream, const uint8_t *head) {
    cuv_destination_filter permits = stream->permits;
    stream->permits = NULL;
    if (!cuv_sealed_is_offer(head)) {
        if (stream->sealed) cuv_sealed_record_tcp_fallback(stream->sealed, record_length(head));
        packet_forward(&stream->end, head + CUV_UDP_HEADROOM, record_length(head));
    } else if (permits && !stream->sealed && stream->end.other) {
        stream->sealed =
            cuv_sealed_accept_offer(stream->base.loop, head, &stream->node, permits, &sealed_events, stream);
    }
}

// Buffers a part of a record. Returns how many bytes it consumed, or 0 when out of memory.
static size_t buffer_partial_record(packet_stream *stream, const uint8_t *bytes, size_t count) {
    if (stream->head_count < CUV_UDP_HEADROOM) {
        stream->head[stream->head_count++] = *bytes;
        if (stream->head_count < CUV_UDP_HEADROOM) return 1;
        stream->rest = malloc(CUV_UDP_HEADROOM + record_length(stream->head));
        if (!stream->rest) return 0;
        memcpy(stream->rest, stream->head, CUV_UDP_HEADROOM);
        return 1;
    }

    size_t taken = cuv_smaller(count, record_length(stream->head) - stream->rest_count);
    memcpy(stream->rest + CUV_UDP_HEADROOM + stream->rest_count, bytes, taken);
    stream->rest_count += (uint32_t)taken;
    return taken;
}

static void handle_buffered_record(packet_stream *stream) {
    if (!stream->rest || stream->rest_count < record_length(stream->head)) return;
    handle_record(stream, stream->rest);
    free(stream->rest);
    stream->rest = NULL;
    stream->rest_count = 0;
    stream->head_count = 0;
}

static bool parse_records(packet_stream *stream, const uint8_t *bytes, size_t count) {
    while (count > 0) {
        size_t taken = count < CUV_UDP_HEADROOM ? SIZE_MAX : CUV_UDP_HEADROOM + record_length(bytes);
        if (stream->head_count > 0 || taken > count) {
            taken = buffer_partial_record(stream, bytes, count);
            if (taken == 0) return false;
            handle_buffered_record(stream);
        } else {
            handle_record(stream, bytes);
        }
        bytes += taken;
        count -= taken;
    }
    return true;
}

static int write_spans(cuv_stream *base, const cuv_span *spans, int count, bool more) {
    (void)more;
    for (int i = 0; i < count; i++) {
        if (parse_records((packet_stream *)base, spans[i].bytes, spans[i].count)) continue;
        cuv_stream_abort(base);
        return CUV_E_NO_MEMORY;
    }
    return 0;
}

// Closing. UDP has no EOF, so a stream ends as soon as its user half-closes it.

static void on_deferred_end(cuv_hook *hook) {
    cuv_stream_deliver_end(&CUV_CONTAINER(hook, packet_stream, ending)->base);
}

static void detach_other_end(packet_stream *stream, int error) {
    if (stream->sealed) cuv_sealed_free(stream->sealed);
    stream->sealed = NULL;
    end_initial_buffering(stream);
    packet_unlink(&stream->end, error);
}

static int half_close(cuv_stream *base) {
    packet_stream *stream = (packet_stream *)base;
    detach_other_end(stream, 0);
    cuv_loop_soon(base->loop, &stream->ending);
    return 0;
}

static void abort_stream(cuv_stream *base, int error) {
    detach_other_end((packet_stream *)base, error);
    cuv_stream_finish_soon(base, error);
}

static void close_stream(cuv_stream *base) { abort_stream(base, base->flags & CUV_S_INCOMPLETE ? CUV_E_RESET : 0); }

static void on_other_end_closed(packet_pipe_end *end, int error) {
    cuv_stream *base = &stream_of_end(end)->base;
    if (error == 0) drop_stale_packets(stream_of_end(end));
    if (error == 0) return (void)half_close(base);
    cuv_stream_fail(base, error);
}

static void free_stream(cuv_stream *base) {
    packet_stream *stream = (packet_stream *)base;
    cuv_hook_cancel(&stream->ending);
    cuv_udp_drop(CUV_DROP_REFUSED, stream->expiring);
    free(stream->rest);
    cuv_object_give(base->loop, stream, sizeof *stream);
}

static const cuv_stream_ops stream_ops = {
    .name = "udp",
    .read_start = read_start,
    .write = write_spans,
    .shut = half_close,
    .close = close_stream,
    .abort = abort_stream,
    .release = free_stream,
};

static const packet_pipe_end_ops end_ops = {.send = deliver_packet, .close = on_other_end_closed};

cuv_stream *packet_stream_new(cuv_loop *loop, packet_pipe_end *end) {
    packet_stream *stream = cuv_object_take(loop, sizeof *stream);
    if (!stream) return NULL;
    cuv_stream_init(&stream->base, loop, &stream_ops, NULL, NULL);
    stream->ending.run = on_deferred_end;
    stream->end = (packet_pipe_end){.ops = &end_ops, .other = end};
    end->other = &stream->end;
    return &stream->base;
}

packet_pipe_end *packet_stream_other_end(const cuv_stream *stream) {
    return stream->ops == &stream_ops ? ((const packet_stream *)stream)->end.other : NULL;
}

cuv_stream *packet_stream_of(packet_pipe_end *end) {
    return end && end->ops == &end_ops ? &stream_of_end(end)->base : NULL;
}

void packet_streams_splice(cuv_stream *one, cuv_stream *two) {
    packet_stream *streams[2] = {(packet_stream *)one, (packet_stream *)two};
    packet_pipe_end *ends[2] = {streams[0]->end.other, streams[1]->end.other};
    for (int i = 0; i < 2; i++) {
        ends[i]->other = ends[1 - i];
        streams[i]->end.other = NULL;
    }

    for (int i = 0; i < 2; i++) {
        read_start(&streams[i]->base);
        cuv_span kept = cuv_stream_kept(&streams[i]->base);
        for (size_t at = 0, count; at < kept.count; at += CUV_UDP_HEADROOM + count) {
            count = record_length(kept.bytes + at);
            packet_forward(ends[i], kept.bytes + at + CUV_UDP_HEADROOM, count);
        }
        cuv_stream_close(&streams[i]->base);
    }
}

// Datagrams.

void cuv_packet_expect_datagram_offer(
    cuv_stream *base, const cuv_address *node, cuv_destination_filter permits, cuv_datagram_byte_counts *count) {
    packet_stream *stream = (packet_stream *)base;
    if (!packet_stream_other_end(base)) return;
    stream->node = *node;
    stream->permits = permits;
    stream->count = count;
}

bool cuv_packet_make_datagram_offer(
    cuv_stream *base, const cuv_address *reached, cuv_datagram_byte_counts *count, uint8_t out[CUV_PACKET_OFFER_SIZE]) {
    packet_stream *stream = (packet_stream *)base;
    if (!packet_stream_other_end(base) || stream->sealed) return false;
    stream->count = count;
    stream->sealed = cuv_sealed_create_offer(base->loop, reached, &sealed_events, stream, out);
    return stream->sealed != NULL;
}
