// SPDX-License-Identifier: MIT
// Implements resume_compression.h. Loop thread only.
#include "resume_compression.h"

#include <string.h>
#include <uv.h>

#include "core/loop_uv.h"
#include "cuv_resume.h"
#include "resume_frames.h"

enum {
    MIN_PLAIN = 512,           // a smaller write fits into one packet anyway
    MAX_BACKOFF = 4 << 20,     // data that never shrinks costs one attempt in so many bytes
    // The peer acknowledges whole frames only, and on a slow uplink, the path monitor expects that after 16 KiB.
    MAX_COMPRESSED = 16 * 1024,
};

static cuv_codec codec;

void cuv_resume_set_codec(cuv_codec functions) { codec = functions; }

bool resume_has_codec(void) { return codec.create != NULL; }

// Returns NULL when out of memory.
static void *context_of(cuv_loop *loop) {
    if (!loop->codec) loop->codec = codec.create();
    loop->free_codec = codec.destroy;
    return loop->codec;
}

// Sending.

size_t resume_compressible_bytes(const resume_compression *state, const cw_resume *end, size_t count) {
    if (!end->decompresses || !end->peer_decompresses || count < MIN_PLAIN || end->sent < state->retry_at) return 0;
    return cuv_smaller(count, state->shrinks_little ? MAX_COMPRESSED : CW_RESUME_PLAIN_MAX);
}

// Returns the bytes of the spans in one piece, which is in `copy` if there are several.
static const uint8_t *join_spans(const cuv_span *spans, int count, uint8_t *copy) {
    if (count == 1) return spans[0].bytes;
    size_t at = 0;
    for (int i = 0; i < count; i++) {
        memcpy(copy + at, spans[i].bytes, spans[i].count);
        at += spans[i].count;
    }
    return copy;
}

size_t resume_send_compressed(
    resume_compression *state, cuv_stream *carrier, cw_resume *end, const cuv_queue *kept, size_t count, bool more) {
    CUV_ASSERT(count >= MIN_PLAIN && count <= CW_RESUME_PLAIN_MAX);
    cuv_loop *loop = carrier->loop;
    cuv_span spans[RESUME_SPANS];
    int used = cuv_queue_spans(kept, (size_t)(end->sent - end->acked), &count, spans, RESUME_SPANS);

    // Saving less than an eighth is not worth the CPU time.
    size_t size = 0;
    cuv_buf *work = context_of(loop) ? cuv_buf_take(loop, 2 * count) : NULL;
    if (work) {
        const uint8_t *plain = join_spans(spans, used, work->bytes + count);
        size = codec.compress(loop->codec, plain, count, work->bytes, cuv_smaller(count - count / 8, MAX_COMPRESSED));
    }
    state->shrinks_little = size == 0 || size > count / 16 * 7;

    if (size > 0) {
        uint8_t head[CW_RESUME_ACK_SIZE + CW_RESUME_COMPRESSED_HEAD];
        size_t length = end->received != end->told ? cw_resume_put_ack(end, head) : 0;
        length += cw_resume_put_compressed(end, head + length, (uint32_t)count, (uint32_t)size);
        cuv_stream_write_spans(carrier, (cuv_span[]){{head, length}, {work->bytes, size}}, 2, more);
        state->backoff = 0;
    } else {
        state->backoff = (uint32_t)cuv_smaller(2 * state->backoff + count, MAX_BACKOFF);
        state->retry_at = end->sent + state->backoff;
    }
    cuv_buf_give(loop, work);
    return size;
}

// Receiving.

void resume_drop_partial_frame(resume_compression *state, cuv_loop *loop) {
    cuv_buf_give(loop, state->partial);
    state->partial = NULL;
}

int resume_decompress(
    resume_compression *state, cuv_loop *loop, const cw_resume *end, const cw_resume_event *part, cuv_buf **plain) {
    *plain = NULL;
    cuv_span frame = {part->bytes, part->count};
    if (state->partial || end->left > 0) {
        if (!state->partial) state->partial = cuv_buf_take(loop, part->count + end->left);
        cuv_buf *partial = state->partial;
        if (!partial) return CUV_E_NO_MEMORY;

        CUV_ASSERT(partial->end + part->count + end->left <= partial->capacity);
        memcpy(partial->bytes + partial->end, part->bytes, part->count);
        partial->end += (uint32_t)part->count;
        if (end->left > 0) return 0;
        frame = (cuv_span){partial->bytes, partial->end};
    }

    cuv_buf *out = context_of(loop) ? cuv_buf_take(loop, end->plain) : NULL;
    if (!out) return CUV_E_NO_MEMORY;
    size_t count = codec.decompress(loop->codec, frame.bytes, frame.count, out->bytes, end->plain);
    resume_drop_partial_frame(state, loop);
    if (count != end->plain) {
        cuv_buf_give(loop, out);
        return CUV_E_PROTOCOL;
    }
    *plain = out;
    return 0;
}
