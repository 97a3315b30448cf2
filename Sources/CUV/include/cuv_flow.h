// SPDX-License-Identifier: MIT
// A flow copies bytes in one direction, from a source stream to a sink stream, until the message or the source ends.
// While it runs, it is the source's reader and the sink's writer. No payload byte passes through Swift.
// Loop thread only.
#ifndef CUV_FLOW_H
#define CUV_FLOW_H

#include "cuv_bucket.h"
#include "cuv_stream.h"

/// A running copy. cuv_flow_start allocates it. It is freed after on_done, or by cuv_flow_stop.
typedef struct cuv_flow cuv_flow;

/// How a flow finds the end of the message.
typedef enum cuv_framing {
    CUV_FLOW_RAW,       ///< copies until the source ends
    CUV_FLOW_LENGTH,    ///< copies `length` bytes; with 0, it ends immediately
    CUV_FLOW_CHUNKED,   ///< copies a chunked body with its trailers
    CUV_FLOW_DECHUNK,   ///< decodes a chunked body and copies only its payload (for an HTTP/1.0 peer)
    CUV_FLOW_ENCHUNK,   ///< as RAW, but writes chunks, and the last chunk if the source ends; counts only the payload
} cuv_framing;

/// The frames in which a RAW flow's bytes travel. The flow copies them whole, but counts their payload only.
typedef enum cuv_envelope {
    CUV_ENVELOPE_NONE,
    CUV_ENVELOPE_RESUME,   ///< those of cw_resume.h
    CUV_ENVELOPE_PACKETS,  ///< packets, each behind two bytes with its length
} cuv_envelope;

/// Why a flow ended.
typedef enum cuv_flow_end {
    CUV_FLOW_MESSAGE_END,   ///< the message is complete and the sink has accepted all of it
    CUV_FLOW_STREAM_END,    ///< RAW: the source ended; the flow half-closed the sink, unless keep_open is set
    CUV_FLOW_SOURCE_BROKE,  ///< the source failed with `error`; CUV_E_TRUNCATED: it ended before the message
    CUV_FLOW_SINK_BROKE,    ///< the sink failed with `error`
    CUV_FLOW_BAD_BODY,      ///< the chunked body is malformed; `error` is CW_E_CHUNK_... or CW_E_TRAILER...
} cuv_flow_end;

/// The result of a flow.
typedef struct cuv_flow_result {
    cuv_flow_end end;
    int error;          ///< 0 for MESSAGE_END and STREAM_END
    uint64_t bytes;     ///< bytes that the flow wrote to the sink
    bool repaired;      ///< the chunked body was malformed and the sink got a repaired one
    bool throttled;     ///< bytes were waiting for the bucket
    /// RAW: the bytes that the flow wrote since the sink last delivered one, and the time since the first of them.
    uint32_t unanswered_bytes;
    uint32_t unanswered_ms;
} cuv_flow_result;

/// The parameters of cuv_flow_start, which copies them.
typedef struct cuv_flow_config {
    cuv_stream *source;
    cuv_stream *sink;
    cuv_framing framing;
    cuv_envelope envelope;
    uint64_t length;         ///< LENGTH: bytes to copy
    bool lenient;            ///< CHUNKED, DECHUNK: repair malformed chunks if possible (cw_chunked.h); responses only
    bool keep_open;          ///< RAW: do not half-close the sink when the source ends
    void (*on_done)(void *ctx, cuv_flow *flow, cuv_flow_result result);
    /// CHUNKED: returns what replaces the complete trailer section, valid until the flow ends. The section ends with
    /// its empty line. It must not touch the streams. NULL: trailers are copied unchanged.
    cuv_span (*edit_trailer)(void *ctx, const uint8_t *bytes, size_t count);
    void *ctx;
} cuv_flow_config;

/// Starts to copy and turns on the source's reading. Returns NULL only when out of memory. Loop thread only.
/// on_done runs exactly once, unless cuv_flow_stop is called. It never runs inside this call, but it may run inside the
/// source's on_read. Before on_done runs, the flow detaches from both streams: it turns the source's reading off and
/// removes itself as reader and writer. After on_done, the flow frees itself.
/// If a stream is closed or gets another reader or writer, the flow ends with CUV_E_CLOSED later in the same loop
/// iteration.
/// A flow never closes or aborts a stream. The stream's owner decides how to report a truncated message to the other
/// side.
/// The flow copies the source's buffered bytes first. If it starts inside the source's on_read, it gets the bytes that
/// this on_read does not consume directly, without a copy.
cuv_flow *cuv_flow_start(const cuv_flow_config *config);

/// Stops a flow and frees it. on_done is not called. Do not call this function during or after on_done.
/// Loop thread only.
void cuv_flow_stop(cuv_flow *flow);

/// Paces the flow with a bucket, which must outlive it. Call it at most once. Loop thread only.
void cuv_flow_set_bucket(cuv_flow *flow, cuv_bucket *bucket);

/// Sets `keep_open` while the flow runs. Loop thread only.
void cuv_flow_keep_open(cuv_flow *flow);
/// Returns whether bytes of the source wait for the bucket. Loop thread only.
bool cuv_flow_is_throttled(const cuv_flow *flow);

/// Returns how many bytes the flow has written to the sink. Loop thread only.
uint64_t cuv_flow_bytes(const cuv_flow *flow);

/// CUV_ENVELOPE_RESUME: returns the position in the source's first ACK, or 0 before that. If the connection has
/// resumed, that is how many bytes the source had received on earlier carriers. Loop thread only, also inside on_done.
uint64_t cuv_flow_first_ack(const cuv_flow *flow);

#endif
