// SPDX-License-Identifier: MIT
// The protocol of a resumable connection: positions and frames. Pure functions. Any thread.
// The positions satisfy acked <= sent <= written and told <= received <= allowed + 1, because an end is not limited.
#include "cw_resume.h"

#include <string.h>

#include "cw_big_endian.h"
#include "cw_error.h"

static size_t put_head(uint8_t *out, int kind, uint32_t length) {
    out[0] = (uint8_t)kind;
    write_be(out + 1, 3, length);
    return CW_RESUME_HEAD;
}

void cw_resume_init(cw_resume *end) {
    *end = (cw_resume){.limit = CW_RESUME_WINDOW, .allowed = CW_RESUME_WINDOW, .is_ready = true};
}

void cw_resume_restart(cw_resume *end) {
    end->left = 0;
    end->kind = 0;
    end->head_count = 0;
    end->is_ready = false;
    end->skips_leave = false;
}

// The position after the last written byte, without the end.
static uint64_t bytes_written(const cw_resume *end) { return end->written - (end->has_ended ? 1 : 0); }

uint64_t cw_resume_sendable(const cw_resume *end) {
    uint64_t to = bytes_written(end);
    if (to > end->limit) to = end->limit;
    return end->is_ready && to > end->sent ? to - end->sent : 0;
}

bool cw_resume_is_end_due(const cw_resume *end) {
    return end->is_ready && end->has_ended && end->sent == bytes_written(end);
}

bool cw_resume_is_over(const cw_resume *end) {
    return end->has_ended && end->peer_has_ended && end->acked == end->written;
}

// Received frames.

// The first ACK on a carrier says where to continue: the peer has not received what was sent after that position.
static int take_ack(cw_resume *end, cw_resume_event *event) {
    uint64_t position = read_be(end->head + CW_RESUME_HEAD, 8), limit = read_be(end->head + CW_RESUME_HEAD + 8, 8);
    if (position < end->acked || position > end->sent) return CW_E_RESUME;
    uint64_t acked = position - end->acked;
    if (end->has_ended && position == end->written && acked > 0) acked -= 1;
    event->count = (size_t)acked;
    end->acked = position;
    // A peer that is short of memory can lower the initial limit.
    if (limit > end->limit || end->limit == CW_RESUME_WINDOW) end->limit = limit;
    if (!end->is_ready) end->sent = position;
    end->is_ready = true;
    return 0;
}

static int take_value(cw_resume *end, cw_resume_event *event) {
    event->kind = end->kind;
    switch (end->kind) {
    case CW_RESUME_ACK: return take_ack(end, event);
    case CW_RESUME_END:
        if (end->peer_has_ended) return CW_E_RESUME;
        end->peer_has_ended = true;
        end->received += 1;
        return 0;
    case CW_RESUME_CODECS:
        end->peer_decompresses = read_be(end->head + CW_RESUME_HEAD, 8) & CW_RESUME_ZSTD;
        return 0;
    case CW_RESUME_REFUSED:
        end->peer_has_refused = true;
        return 0;
    case CW_RESUME_DRAIN:
        end->peer_drains = true;
        end->skips_leave = true;
        return 0;
    case CW_RESUME_LEAVE:
        if (!end->skips_leave) end->peer_leaves = true;
        end->skips_leave = false;
        return 0;
    case CW_RESUME_RESET:
    case CW_RESUME_DISCARD:
    case CW_RESUME_BACKLOG:
    case CW_RESUME_PING:
    case CW_RESUME_PONG: event->number = read_be(end->head + CW_RESUME_HEAD, 8); return 0;
    default: event->kind = 0; return 0;
    }
}

// The length that a frame of this kind must have; UINT32_MAX: any.
static uint32_t length_of(uint8_t kind) {
    switch (kind) {
    case CW_RESUME_ACK: return 16;
    case CW_RESUME_END:
    case CW_RESUME_DRAIN:
    case CW_RESUME_REFUSED:
    case CW_RESUME_LEAVE: return 0;
    case CW_RESUME_RESET:
    case CW_RESUME_DISCARD:
    case CW_RESUME_BACKLOG:
    case CW_RESUME_CODECS:
    case CW_RESUME_PING:
    case CW_RESUME_PONG: return 8;
    default: return UINT32_MAX;
    }
}

static bool may_receive(const cw_resume *end, uint32_t count) {
    uint64_t allowed = end->allowed > CW_RESUME_WINDOW ? end->allowed : CW_RESUME_WINDOW;
    return count > 0 && !end->peer_has_ended && count <= allowed && end->received <= allowed - count;
}

static int begin_frame(cw_resume *end) {
    uint32_t length = (uint32_t)read_be(end->head + 1, 3);
    uint32_t expected = length_of(end->head[0]);
    if (end->head[0] == 0 || (expected != UINT32_MAX && length != expected)) return CW_E_RESUME;
    if (end->head[0] == CW_RESUME_DATA && !may_receive(end, length)) return CW_E_RESUME;
    if (end->head[0] == CW_RESUME_COMPRESSED) {
        end->plain = read16(end->head + 4);
        bool is_valid = length > 2 && length - 2 <= end->plain && end->plain <= CW_RESUME_PLAIN_MAX;
        if (!end->decompresses || !is_valid || !may_receive(end, end->plain)) return CW_E_RESUME;
        length -= 2;
    }
    bool is_early = end->head[0] == CW_RESUME_EARLY;
    if (is_early && (end->received > 0 || length > CW_RESUME_EARLY_MAX - end->early)) return CW_E_RESUME;
    end->kind = end->head[0];
    end->left = length;
    return 0;
}

// Copies bytes to `head` until it has `wanted` bytes. Returns how many were consumed.
static int collect(cw_resume *end, const uint8_t *bytes, size_t count, size_t wanted) {
    size_t part = wanted - end->head_count;
    if (part > count) part = count;
    memcpy(end->head + end->head_count, bytes, part);
    end->head_count += (uint8_t)part;
    return (int)part;
}

static int end_frame(cw_resume *end, int used, cw_resume_event *event) {
    int error = event ? take_value(end, event) : 0;
    end->kind = 0;
    end->head_count = 0;
    return error ? error : used;
}

cw_resume_event cw_resume_take_plain(cw_resume *end, const uint8_t *bytes, size_t count) {
    size_t repeated = end->early > end->received ? (size_t)(end->early - end->received) : 0;
    if (repeated > count) repeated = count;
    end->received += count;
    return (cw_resume_event){.kind = CW_RESUME_DATA, .bytes = bytes + repeated, .count = count - repeated};
}

static int read_data(cw_resume *end, const uint8_t *bytes, size_t count, cw_resume_event *event) {
    size_t part = count < end->left ? count : end->left;
    end->left -= (uint32_t)part;
    if (end->kind == CW_RESUME_DATA) {
        *event = cw_resume_take_plain(end, bytes, part);
    } else if (end->kind == CW_RESUME_COMPRESSED) {
        *event = (cw_resume_event){.kind = CW_RESUME_COMPRESSED, .bytes = bytes, .count = part};
    } else if (end->kind == CW_RESUME_EARLY) {
        end->early += (uint32_t)part;
        *event = (cw_resume_event){.kind = CW_RESUME_EARLY, .bytes = bytes, .count = part};
    }
    return end->left == 0 ? end_frame(end, (int)part, NULL) : (int)part;
}

int cw_resume_read(cw_resume *end, const uint8_t *bytes, size_t count, cw_resume_event *event) {
    *event = (cw_resume_event){0};
    if (count > INT32_MAX) count = INT32_MAX;
    int used = 0;
    if (end->kind == 0) {
        if (count == 0) return 0;
        uint8_t kind = end->head_count > 0 ? end->head[0] : bytes[0];
        size_t head_size = kind == CW_RESUME_COMPRESSED ? CW_RESUME_COMPRESSED_HEAD : CW_RESUME_HEAD;
        used = collect(end, bytes, count, head_size);
        if (end->head_count < head_size) return used;
        int error = begin_frame(end);
        if (error) return error;
        bytes += used;
        count -= (size_t)used;
    }
    uint32_t length = length_of(end->kind);
    if (length == UINT32_MAX) {
        if (end->left == 0) return end_frame(end, used, NULL);
        return count == 0 ? used : used + read_data(end, bytes, count, event);
    }
    used += collect(end, bytes, count, CW_RESUME_HEAD + length);
    return end->head_count == CW_RESUME_HEAD + length ? end_frame(end, used, event) : used;
}

// Sent frames.

size_t cw_resume_put_data(cw_resume *end, uint8_t out[CW_RESUME_HEAD], uint32_t count) {
    end->sent += count;
    return put_head(out, CW_RESUME_DATA, count);
}

size_t cw_resume_put_compressed(cw_resume *end, uint8_t out[CW_RESUME_COMPRESSED_HEAD], uint32_t plain, uint32_t size) {
    end->sent += plain;
    put_head(out, CW_RESUME_COMPRESSED, 2 + size);
    write16(out + 4, (uint16_t)plain);
    return CW_RESUME_COMPRESSED_HEAD;
}

size_t cw_resume_put_end(cw_resume *end, uint8_t out[CW_RESUME_HEAD]) {
    end->sent += 1;
    return put_head(out, CW_RESUME_END, 0);
}

size_t cw_resume_put_ack(cw_resume *end, uint8_t out[CW_RESUME_ACK_SIZE]) {
    end->told = end->received;
    put_head(out, CW_RESUME_ACK, 16);
    write_be(out + CW_RESUME_HEAD, 8, end->received);
    write_be(out + CW_RESUME_HEAD + 8, 8, end->allowed);
    return CW_RESUME_ACK_SIZE;
}

size_t cw_resume_put_leave(uint8_t out[CW_RESUME_HEAD]) { return put_head(out, CW_RESUME_LEAVE, 0); }
size_t cw_resume_put_drain(uint8_t out[CW_RESUME_HEAD]) { return put_head(out, CW_RESUME_DRAIN, 0); }
size_t cw_resume_put_refused(uint8_t out[CW_RESUME_HEAD]) { return put_head(out, CW_RESUME_REFUSED, 0); }

size_t cw_resume_put_number(uint8_t out[CW_RESUME_NUMBER_SIZE], int kind, uint64_t number) {
    put_head(out, kind, 8);
    write_be(out + CW_RESUME_HEAD, 8, number);
    return CW_RESUME_NUMBER_SIZE;
}
