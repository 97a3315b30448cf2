// SPDX-License-Identifier: MIT
// Views: entries of a queue that refer to a part of another buffer, instead of holding a copy (buf.h).
// Loop thread only.
#include <uv.h>

#include "loop_uv.h"

enum { MIN_VIEW = 16 * 1024 };   // a shorter copy costs less than the memory that its view would keep

cuv_offer cuv_buf_offer(cuv_loop *loop, cuv_offer offer) {
    cuv_offer previous = loop->offer;
    loop->offer = offer;
    return previous;
}

static bool contains(const cuv_buf *buf, const uint8_t *bytes) {
    return (uintptr_t)bytes - (uintptr_t)buf->bytes < buf->end;
}

// Returns the offered buffer that holds the bytes, or NULL.
static cuv_buf *find_base(cuv_offer offer, const uint8_t *bytes) {
    if (offer.buf && contains(offer.buf, bytes)) return offer.buf;
    for (cuv_buf *buf = offer.queue ? offer.queue->first : NULL; buf; buf = buf->next) {
        if (contains(buf, bytes)) return buf->base ? buf->base : buf;
    }
    return NULL;
}

// Returns NULL if the span must be copied.
static cuv_buf *take_view(cuv_loop *loop, cuv_span span, size_t max_waste) {
    cuv_buf *base = span.count >= MIN_VIEW ? find_base(loop->offer, span.bytes) : NULL;
    if (!base || base->end < cuv_smaller(base->capacity, CUV_LARGE_READ) / 2) return NULL;
    if (base->capacity - span.count > max_waste) return NULL;
    CUV_ASSERT(span.bytes + span.count <= base->bytes + base->end);

    // The counters need no update: before and after the swap, they count exactly one of the two buffers.
    cuv_buf *view = cuv_object_take(loop, sizeof *view);
    cuv_buf *scratch = view && base == loop->scratch ? cuv_buf_take(loop, CUV_SCRATCH) : loop->scratch;
    if (view && !scratch) cuv_object_give(loop, view, sizeof *view);
    if (!view || !scratch) return NULL;
    loop->scratch = scratch;

    base->views += 1;
    view->base = base;
    view->bytes = base->bytes + (span.bytes - base->bytes);
    view->capacity = (uint32_t)span.count;
    view->end = (uint32_t)span.count;
    return view;
}

int cuv_queue_share_spans(
    cuv_loop *loop, cuv_queue *queue, const cuv_span *spans, int count, size_t skip, size_t max_waste) {
    for (int i = 0; i < count; i++) {
        size_t part = cuv_smaller(skip, spans[i].count);
        skip -= part;
        cuv_span rest = {spans[i].bytes + part, spans[i].count - part};

        cuv_buf *view = take_view(loop, rest, max_waste);
        if (view) cuv_queue_push(queue, view);
        else if (cuv_queue_append(loop, queue, rest.bytes, rest.count) < 0) return CUV_E_NO_MEMORY;
    }
    return 0;
}

// Views of one buffer usually follow each other. If they do not, the buffer counts twice.
size_t cuv_queue_pinned(const cuv_queue *queue) {
    if (queue->views == 0) return 0;
    const cuv_buf *base = NULL;
    size_t bytes = 0;
    for (const cuv_buf *buf = queue->first; buf; buf = buf->next) {
        bytes += buf->base && buf->base == base ? 0 : (buf->base ? buf->base : buf)->capacity;
        if (buf->base) base = buf->base;
    }
    return bytes > queue->count ? bytes - queue->count : 0;
}

int cuv_queue_unshare(cuv_loop *loop, cuv_queue *queue) {
    if (queue->views == 0) return 0;
    cuv_queue copy = {0};
    for (const cuv_buf *buf = queue->first; buf; buf = buf->next) {
        if (cuv_queue_append(loop, &copy, buf->bytes + buf->start, cuv_buf_count(buf)) == 0) continue;
        cuv_queue_clear(loop, &copy);
        return CUV_E_NO_MEMORY;
    }

    cuv_queue_clear(loop, queue);
    *queue = copy;
    return 0;
}
