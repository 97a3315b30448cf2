// SPDX-License-Identifier: MIT
// Implements clients.h. A message is a head, written on its own, and a body. The head has the sizes of both bodies.
#include "clients.h"

#include "deployment.h"

enum { HEAD = 200, PIECE = 32 * 1024, CHUNK_LINE = 8, PERIOD = 65521 };

typedef struct sizes {
    uint32_t up, down;
} sizes;

static uint64_t arrived_bytes;

// Each position of a body has its own byte. The period is a prime, so no misplaced frame matches.
static const uint8_t *body_at(uint64_t position) {
    static uint8_t bytes[PERIOD + CUV_SCRATCH];
    static bool is_filled;
    for (uint32_t i = 0; !is_filled && i < sizeof bytes; i++) bytes[i] = (uint8_t)(i % PERIOD * 2654435761U >> 13);
    is_filled = true;
    return bytes + position % PERIOD;
}

static void write_head(cuv_stream *stream, sizes call) {
    uint8_t head[HEAD] = {0};
    memcpy(head, &call, sizeof call);
    cuv_stream_write(stream, head, sizeof head, false);
}

static void write_body(cuv_stream *stream, uint64_t *sent, uint64_t size, bool is_chunked) {
    while (*sent < size && cuv_stream_queued(stream) == 0) {
        bool is_line = is_chunked && *sent % (PIECE + CHUNK_LINE) == 0;
        size_t count = cuv_smaller(size - *sent, is_line ? CHUNK_LINE : PIECE);
        CHECK_EQUAL(cuv_stream_write(stream, body_at(*sent), count, false), 0);
        *sent += count;
    }
}

// Returns how many of the bytes belong to the message. `received` includes the head.
static size_t read_message(const uint8_t *bytes, size_t count, uint64_t *received, uint64_t size) {
    count = *received == 0 ? (count < HEAD ? 0 : HEAD) : cuv_smaller(cuv_smaller(count, CUV_SCRATCH), HEAD + size - *received);
    if (*received > 0) {
        CHECK(memcmp(bytes, body_at(*received - HEAD), count) == 0);
        arrived_bytes += count;
    }
    *received += count;
    return count;
}

uint64_t body_bytes(void) { return arrived_bytes; }

static void broke(void *ctx, cuv_stream *stream, int error) {
    (void)ctx, (void)stream;
    CHECK_EQUAL(error, 0);
}

// The service.

typedef struct served {
    sizes call;
    uint64_t received, sent, size;
} served;

static void service_writes(void *ctx, cuv_stream *stream) {
    served *s = ctx;
    write_body(stream, &s->sent, s->size, false);
}

static size_t service_reads(void *ctx, cuv_stream *stream, const uint8_t *bytes, size_t count) {
    served *s = ctx;
    if (s->received == 0 && count >= HEAD) memcpy(&s->call, bytes, sizeof s->call);
    count = read_message(bytes, count, &s->received, s->call.up);
    if (s->received < HEAD + (uint64_t)s->call.up) return count;

    *s = (served){.size = s->call.down};
    write_head(stream, s->call);
    service_writes(s, stream);
    return count;
}

static void service_closes(void *ctx, cuv_stream *stream) {
    (void)ctx;
    cuv_stream_close(stream);
}

void service_accept(cuv_stream *stream) {
    static const cuv_reader reader = {.on_read = service_reads, .on_end = service_closes, .on_broken = broke};
    static const cuv_writer writer = {.on_drain = service_writes};
    served *s = calloc(1, sizeof *s);
    CHECK(s);
    cuv_stream_take_over(stream, NULL, &writer, &reader, s);
    cuv_stream_read_start(stream);
}

// The client.

static void client_writes(void *ctx, cuv_stream *stream) {
    client *c = ctx;
    write_body(stream, &c->sent, c->up, c->is_chunked);
}

static size_t client_reads(void *ctx, cuv_stream *stream, const uint8_t *bytes, size_t count) {
    client *c = ctx;
    count = read_message(bytes, count, &c->received, c->down);
    if (c->received < HEAD + (uint64_t)c->down) return count;

    CHECK(c->is_calling && c->count < CLIENT_MAX_CALLS);
    c->times[c->count++] = network_now() - c->began;
    c->is_calling = false;
    if (!c->keeps) cuv_stream_close(stream);
    if (network_now() + c->pause < c->until) cuv_timer_arm(c->timer, c->pause / MS);
    return count;
}

static void ended_early(void *ctx, cuv_stream *stream) { broke(ctx, stream, CUV_E_TRUNCATED); }

static void send_request(void *ctx, cuv_stream *stream) {
    static const cuv_reader reader = {.on_read = client_reads, .on_end = ended_early, .on_broken = broke};
    static const cuv_writer writer = {.on_drain = client_writes};
    client *c = ctx;
    c->stream = stream;
    cuv_stream_take_over(stream, NULL, &writer, &reader, c);
    cuv_stream_read_start(stream);
    write_head(stream, (sizes){c->up, c->down});
    client_writes(c, stream);
}

void client_call(client *c) {
    c->is_calling = true;
    c->began = network_now();
    c->sent = c->received = 0;
    if (c->keeps && c->stream) send_request(c, c->stream);
    else deployment_dial(send_request, c);
}

static void call_again(void *ctx) { client_call(ctx); }

client *client_start(cuv_loop *loop, const client *settings, uint64_t delay) {
    client *c = malloc(sizeof *c);
    CHECK(c);
    *c = *settings;
    c->timer = cuv_timer_new(loop, call_again, c);
    if (delay != UINT64_MAX) cuv_timer_arm(c->timer, delay / MS);
    return c;
}
