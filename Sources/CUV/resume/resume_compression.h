// SPDX-License-Identifier: MIT
// The compressed frames of a resumable stream. Each frame is compressed by itself, so a stream has no codec state: the
// streams of a loop share one context, and a new carrier can resend from any position. Loop thread only.
#ifndef RESUME_COMPRESSION_H
#define RESUME_COMPRESSION_H

#include "core/stream_core.h"
#include "cw_resume.h"

/// Initialize it with zeros.
typedef struct resume_compression {
    cuv_buf *partial;          // the beginning of the frame that is being received, or NULL
    uint64_t retry_at;         // bytes before this position are sent uncompressed
    uint32_t backoff;          // the length of the last such range; 0 while the data shrinks
    bool shrinks_little;       // a full frame of such data may exceed the maximum compressed size
} resume_compression;

bool resume_has_codec(void);

/// Returns how many of `count` sendable bytes belong into a compressed frame; 0 if they should be sent as they are.
size_t resume_compressible_bytes(const resume_compression *state, const cw_resume *end, size_t count);
/// Like resume_send_buffered_data, for that many bytes. Returns their compressed size, or 0 if it has sent nothing
/// because they do not shrink.
size_t resume_send_compressed(
    resume_compression *state, cuv_stream *carrier, cw_resume *end, const cuv_queue *kept, size_t count, bool more);

/// Takes a part of a compressed frame. After the last part, the caller owns `*plain`; until then it is NULL. Returns 0,
/// CUV_E_PROTOCOL or CUV_E_NO_MEMORY.
int resume_decompress(
    resume_compression *state, cuv_loop *loop, const cw_resume *end, const cw_resume_event *part, cuv_buf **plain);
void resume_drop_partial_frame(resume_compression *state, cuv_loop *loop);

#endif
