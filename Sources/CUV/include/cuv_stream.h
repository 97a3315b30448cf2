// SPDX-License-Identifier: MIT
// A stream carries bytes in both directions. TCP, TLS, WebSocket and yamux streams all have this interface. Only their
// implementations (Sources/CUV) may access the fields of struct cuv_stream. The carrier of a stream is the stream that
// it runs on: TLS runs on TCP, and a WebSocket on either.
//
// A stream has a reader, which gets the received bytes; a writer, which learns when queued bytes were sent; and an
// owner, which learns that the stream opened and, in the last call, that it closed. Reader and writer can be replaced
// at any time: for example, a flow takes over from the head parser.
#ifndef CUV_STREAM_H
#define CUV_STREAM_H

#include "cuv_drain.h"
#include "cuv_loop.h"

/// A stream. Its implementation allocates it and frees it after the owner's on_closed. Other code only uses the
/// pointer.
typedef struct cuv_stream cuv_stream;

/// A piece of memory to read from, valid during the call that it is passed to.
typedef struct cuv_span {
    const uint8_t *bytes;
    size_t count;
} cuv_span;

/// Callbacks for received bytes.
typedef struct cuv_reader {
    /// Called with received bytes, which are valid during the call. Returns how many of them the reader consumed, 0 to
    /// `count`. The stream buffers the rest. It calls on_read with all buffered bytes, in one piece, when more bytes
    /// arrive, after the reader was replaced, or after cuv_stream_resume. If a call consumed bytes or replaced the
    /// reader, on_read is called with the rest immediately, while reading is on.
    size_t (*on_read)(void *ctx, cuv_stream *stream, const uint8_t *bytes, size_t count);
    /// Called once when the peer has half-closed the stream (EOF), while reading is on and after on_read was called
    /// with all bytes. Bytes that were not consumed stay buffered.
    void (*on_end)(void *ctx, cuv_stream *stream);
    /// Called when the stream failed or was aborted. on_read and on_end are not called any more; the owner's on_closed
    /// follows. May be NULL.
    void (*on_broken)(void *ctx, cuv_stream *stream, int error);
    /// Called when the stream was closed or gets another reader: this one gets no more calls. May be NULL.
    void (*on_replaced)(void *ctx, cuv_stream *stream);
} cuv_reader;

/// Callbacks for sent bytes.
typedef struct cuv_writer {
    /// Called when queued bytes were sent, so that cuv_stream_queued has decreased. May be NULL.
    void (*on_drain)(void *ctx, cuv_stream *stream);
    /// Called when the stream failed or was aborted, or when only writing failed. May be NULL.
    void (*on_broken)(void *ctx, cuv_stream *stream, int error);
    /// Called when the stream was closed or gets another writer. May be NULL.
    void (*on_replaced)(void *ctx, cuv_stream *stream);
} cuv_writer;

/// Callbacks for the start and the end of a stream.
typedef struct cuv_owner {
    /// Called when a dial or a handshake has finished: the stream can now carry bytes. Not called for a stream that is
    /// already open when its owner gets it. May be NULL.
    void (*on_open)(void *ctx, cuv_stream *stream);
    /// Called exactly once, as the last call for this stream. status is 0 if both directions ended or cuv_stream_close
    /// was called; otherwise it is the error that ended the stream. The stream is freed when this function returns.
    void (*on_closed)(void *ctx, cuv_stream *stream, int status);
} cuv_owner;

/// What the system has measured of a connection's path.
typedef struct cuv_path_stats {
    uint64_t rate;            ///< bytes per second that the congestion window allows
    uint32_t segment;         ///< payload of a full packet
    uint32_t shortest_us;     ///< shortest round trip
    uint32_t round_trip_us;   ///< smoothed round trip
    uint32_t retransmitted;   ///< packets that were retransmitted so far
    bool is_saturated;        ///< bytes wait for the path
    bool is_known;            ///< false for a Unix socket, and on systems other than Linux; the rest is then 0
} cuv_path_stats;

/// What the peer's system has taken of a connection's bytes. Only TCP on Linux has times and retries.
typedef struct cuv_delivery {
    uint64_t acknowledged;    ///< grows whenever it acknowledges new bytes, also out of order
    size_t unacknowledged;    ///< bytes that our system still holds, if it can tell
    uint32_t data_ms;         ///< since the last data arrived
    uint32_t ack_ms;          ///< since the last acknowledgement
    uint32_t retries;         ///< retransmissions and probes in a row that are unanswered
    bool is_pending;          ///< our system still holds bytes
    bool awaits_ack;          ///< it has sent some of them
    bool is_shared;           ///< the stream is one of a session, so all of this includes the other streams
} cuv_delivery;

/// A place in a list (see list.h). Only for stream implementations, like cuv_hook.
typedef struct cuv_link {
    struct cuv_link *next;   ///< NULL: in no list
    struct cuv_link *previous;
} cuv_link;

/// A callback that the loop runs later in the same iteration (see loop_core.h).
typedef struct cuv_hook {
    cuv_link link;           ///< in the loop's list of scheduled hooks
    void (*run)(struct cuv_hook *hook);
} cuv_hook;

/// Observes the bytes of a stream, and does not change them.
typedef struct cuv_tap {
    void (*on_received)(cuv_stream *stream, const cuv_span *spans, int count);
    void (*on_sent)(cuv_stream *stream, const cuv_span *spans, int count);
    /// The last call.
    void (*on_closed)(cuv_stream *stream);
} cuv_tap;

/// The fields are for stream implementations only.
struct cuv_stream {
    const struct cuv_stream_ops *ops;
    cuv_loop *loop;
    cuv_stream *carrier;   ///< the stream that this one runs on and owns; NULL: none, or it has closed
    const cuv_reader *reader;
    void *reader_ctx;
    const cuv_writer *writer;
    void *writer_ctx;
    const cuv_owner *owner;
    void *owner_ctx;
    size_t queued;         ///< bytes that write accepted and that are not sent yet
    struct cuv_buf *kept;  ///< buffered bytes: received but not consumed (pooled), or NULL
    uint32_t kept_limit;   ///< reading pauses while this many bytes are buffered
    uint32_t flags;        ///< CUV_S_..., see stream_core.h
    uint32_t reader_epoch; ///< counts changes of the reader
    int status;            ///< the error, or the status for on_closed
    bool manual_grant;     ///< the reader calls cuv_stream_grant itself
    bool dead;             ///< what the carrier still delivers is discarded
    bool has_slot;         ///< see cuv_drain_decide
    uint32_t tap_label;    ///< for the tap's own use
    uint32_t progress;     ///< the low bits of cuv_stream_progress, for cuv_stream_stalled_ms
    uint32_t progress_ms;  ///< when they were first seen; wraps around; 0: never
    cuv_hook hook;         ///< runs the scheduled callbacks
    struct cuv_memory_claim *claim;  ///< its part of the buffer budget, or NULL
    cuv_stream *sink;      ///< the stream to which a flow copies this one, or NULL
    uint64_t account;      ///< see cuv_memory.h; only that of the lowest carrier is used
    uint64_t bytes_read;
    uint64_t bytes_written;
    cuv_tap *tap;          ///< NULL: none
    uint64_t tap_id;       ///< for the tap's own use
};

/// Limits for the sink's queue in bytes. A flow stops reading its source at CUV_QUEUE_HIGH, and continues at
/// CUV_QUEUE_LOW.
enum { CUV_QUEUE_LOW = 64 * 1024, CUV_QUEUE_HIGH = 256 * 1024 };

/// Sets the owner. `owner` must outlive the stream (static). Loop thread only.
void cuv_stream_set_owner(cuv_stream *stream, const cuv_owner *owner, void *ctx);
/// Sets the reader. NULL removes it and turns reading off. `reader` must outlive the stream (static). Loop thread only.
void cuv_stream_set_reader(cuv_stream *stream, const cuv_reader *reader, void *ctx);
/// Makes the current reader get everything that arrived before the peer broke off, even if reading is off: on_read gets
/// the buffered bytes, then on_broken follows. Otherwise they are discarded. Loop thread only.
void cuv_stream_take_rest(cuv_stream *stream);
/// Sets the writer. NULL removes it. `writer` must outlive the stream (static). Loop thread only.
void cuv_stream_set_writer(cuv_stream *stream, const cuv_writer *writer, void *ctx);

/// Turns reading on. on_read gets buffered bytes later in this loop iteration, never inside this call.
/// Loop thread only.
void cuv_stream_read_start(cuv_stream *stream);
/// Turns reading off immediately: on_read and on_end are not called until cuv_stream_read_start. Allowed inside
/// on_read. Loop thread only.
void cuv_stream_read_stop(cuv_stream *stream);
/// Passes the buffered bytes to on_read again, later in this loop iteration, never inside this call. Loop thread only.
void cuv_stream_resume(cuv_stream *stream);
/// Sets how many bytes the stream buffers before reading pauses. This limits the length of a head. 0 sets the default,
/// 64 KiB. Loop thread only.
void cuv_stream_set_kept_limit(cuv_stream *stream, uint32_t bytes);
/// Returns the buffered bytes: received, but not consumed by the reader. Valid until the next call for this stream.
/// Loop thread only.
cuv_span cuv_stream_kept(const cuv_stream *stream);

/// Sends `count` bytes, and queues a copy of those that the carrier or the system does not accept now. Returns 0, or an
/// error: then no byte was accepted and the stream is about to close. After an error, the reader still gets what the
/// peer sent before (for example an early response), and then on_broken. Loop thread only.
/// `more`: another write follows in this loop iteration. Small writes can then be combined; they are sent at the end of
/// the iteration at the latest.
int cuv_stream_write(cuv_stream *stream, const uint8_t *bytes, size_t count, bool more);
/// Like cuv_stream_write, for `count` spans. Loop thread only.
int cuv_stream_write_spans(cuv_stream *stream, const cuv_span *spans, int count, bool more);
/// Returns how many bytes were accepted but not sent yet. Loop thread only.
size_t cuv_stream_queued(const cuv_stream *stream);
/// Returns a number that changes while the receiver takes bytes, or reports progress. A slow receiver can take minutes
/// for one write or one window, so every timeout that discards bytes must check it. It can cost a system call.
/// Loop thread only.
uint64_t cuv_stream_progress(const cuv_stream *stream);
/// Returns for how long the calls of this function have seen the same progress. Loop thread only.
uint32_t cuv_stream_stalled_ms(cuv_stream *stream);
/// Tells the sender that its bytes still move toward their receiver, although no window update is due. No effect on
/// a stream that has no window. Loop thread only.
void cuv_stream_report_progress(cuv_stream *stream);
/// Asks the connection that carries the stream. All fields are 0 once it is closing. It costs a system call.
/// Loop thread only.
cuv_delivery cuv_stream_delivery(const cuv_stream *stream);

/// Half-closes the stream after sending the queue: the peer reads EOF. Later writes return CUV_E_CLOSED. Returns 0 or
/// an error. Further calls have no effect. Loop thread only.
int cuv_stream_shut(cuv_stream *stream);
/// Closes both directions gracefully: sends the queue and discards what the peer still sends. on_closed follows, with
/// status 0 unless the queue could not be sent. Reader and writer get no more calls. A flow that uses the stream ends
/// with CUV_E_CLOSED. Loop thread only.
/// cuv_drain.h has the timeouts.
void cuv_stream_close(cuv_stream *stream);
/// Like cuv_stream_close, but the peer sees a reset behind the last byte of the queue. For incomplete data: all of it
/// arrives, and the peer knows that more was to come. Loop thread only.
void cuv_stream_break_off(cuv_stream *stream);
/// Closes the stream immediately and discards the queue. The peer sees a reset if the protocol has one. on_broken and
/// on_closed follow with CUV_E_ABORTED, never inside this call. Further calls have no effect. Loop thread only.
void cuv_stream_abort(cuv_stream *stream);
/// Asks cuv_drain_decide. For CUV_DRAIN_DISCARD, it aborts the stream with CUV_E_TIMEOUT, and reports lost bytes to the
/// discard handler. Loop thread only.
cuv_drain_verdict cuv_stream_check_stall(cuv_stream *stream, cuv_drain drain);
/// Sets the function that gets the number of those bytes. It must not use a stream. Any thread.
void cuv_stream_set_discard_handler(void (*handler)(uint64_t bytes));

/// Returns window credit to the peer for `bytes` bytes that on_read consumed earlier. Only needed if manual_grant is
/// set: a flow sets it, and returns credit when the sink has sent the bytes. Otherwise credit is returned as soon as
/// on_read consumes bytes. Only yamux streams have a window; on other streams this has no effect. Loop thread only.
void cuv_stream_grant(cuv_stream *stream, size_t bytes);

/// Returns whether the peer has half-closed the stream, even if on_end was not called yet. Loop thread only.
bool cuv_stream_has_ended(const cuv_stream *stream);
/// Returns whether the stream was closed or aborted, or failed: on_closed follows. Loop thread only.
bool cuv_stream_is_closing(const cuv_stream *stream);
/// Returns the loop of the stream. Loop thread only.
cuv_loop *cuv_stream_loop(const cuv_stream *stream);
/// Returns the name of the stream's implementation: "tcp", "tls", "ws" or "yamux". Static string. Loop thread only.
const char *cuv_stream_carrier(const cuv_stream *stream);
/// Returns the lowest stream that this stream runs on (TCP below TLS below a WebSocket), or the stream itself if it has
/// no carrier. Loop thread only.
static inline cuv_stream *cuv_stream_bottom(const cuv_stream *stream) {
    while (stream->carrier) stream = stream->carrier;
    return (cuv_stream *)(uintptr_t)stream;
}
/// Returns how many bytes were received. Loop thread only.
uint64_t cuv_stream_bytes_read(const cuv_stream *stream);
/// Returns how many bytes write accepted. Loop thread only.
uint64_t cuv_stream_bytes_written(const cuv_stream *stream);

#endif
