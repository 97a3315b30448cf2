// SPDX-License-Identifier: MIT
// Writes the frames of cw_resume.h to a carrier, and resends unacknowledged bytes. Resumable connections and resumable
// sessions both use it. Loop thread only.
#ifndef RESUME_FRAMES_H
#define RESUME_FRAMES_H

#include "core/stream_core.h"
#include "cw_resume.h"

enum { RESUME_SPANS = 24 };   // maximum number of buffers in one write

/// Sends up to `count` unsent bytes of `kept`, with an ACK if one is due, and an END frame if they are the last. `kept`
/// holds the bytes from `end->acked` on. Returns how many it has sent.
size_t resume_send_buffered_data(cuv_stream *carrier, cw_resume *end, const cuv_queue *kept, size_t count, bool more);
/// Send an ACK, or a control frame (such as PING or RESET) with one number. Both do nothing if `carrier` is NULL.
void resume_send_ack(cuv_stream *carrier, cw_resume *end);
void resume_send_control_frame(cuv_stream *carrier, int kind, uint64_t number);
/// Aborts a carrier. Its previous user gets no more calls.
void resume_abort_carrier(cuv_stream *carrier);

#endif
