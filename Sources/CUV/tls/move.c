// SPDX-License-Identifier: MIT
// Moves a connection between loops. Its file descriptor is duplicated: the old libuv handle closes, and the new loop
// opens the duplicate. OpenSSL's object moves unchanged, together with the bytes that it has not read and the bytes
// that the reader has not consumed. cuv_detach runs on the old loop's thread, cuv_attach on the new loop's thread, and
// cuv_moving_free on any thread.
#include "cuv_move.h"

#include <errno.h>
#include <fcntl.h>
#include <openssl/ssl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <uv.h>

#include "core/pair.h"
#include "net/tcp.h"
#include "tls_stream.h"

// The saved flags and counters of a stream, and the bytes that it received but its reader did not consume.
typedef struct stream_state {
    uint32_t flags;
    uint32_t kept_limit;
    uint64_t bytes_read;
    uint64_t bytes_written;
    size_t count;
    uint8_t bytes[];
} stream_state;

struct cuv_moving {
    int fd;
    int64_t pending;           // what it has added with cuv_memory_add_pending
    cuv_abort_flag *pair;            // NULL unless the stream is an end of cuv_unix_pair
    stream_state *tcp;
    stream_state *tls;         // NULL: plain TCP, and the fields below are not set
    SSL *ssl;
    cuv_tls_context *context;  // holds a reference
    char *name;
    bool notified;             // our close_notify was sent
    bool peer_ended;           // the peer's close_notify was received
};

// Copies the state of a stream. Its bytes are `extra`, followed by the stream's buffered bytes: this is the order in
// which they arrived. Returns NULL only when out of memory.
static stream_state *save_state(const cuv_stream *stream, const uint8_t *extra, size_t extra_count) {
    cuv_span kept = cuv_stream_kept(stream);
    stream_state *state = malloc(sizeof *state + extra_count + kept.count);
    if (!state) return NULL;

    if (extra_count > 0) memcpy(state->bytes, extra, extra_count);
    if (kept.count > 0) memcpy(state->bytes + extra_count, kept.bytes, kept.count);
    state->count = extra_count + kept.count;

    state->flags = stream->flags & (CUV_S_ENDED | CUV_S_SHUT);
    state->kept_limit = stream->kept_limit;
    state->bytes_read = stream->bytes_read;
    state->bytes_written = stream->bytes_written;
    return state;
}

// Restores the state of a stream. Returns 0 or CUV_E_NO_MEMORY.
static int restore_state(cuv_stream *stream, const stream_state *state) {
    stream->flags |= state->flags;
    stream->kept_limit = state->kept_limit;
    stream->bytes_read = state->bytes_read;
    stream->bytes_written = state->bytes_written;

    if (state->count == 0) return 0;
    stream->kept = cuv_buf_take(stream->loop, state->count);
    if (!stream->kept) return CUV_E_NO_MEMORY;
    memcpy(stream->kept->bytes, state->bytes, state->count);
    stream->kept->end = (uint32_t)state->count;
    return 0;
}

// TCP.

static int check_tcp_can_move(const cuv_stream *stream, const cuv_tcp *tcp) {
    if (stream->flags & (CUV_S_CLOSING | CUV_S_WRITE_BROKEN)) return CUV_E_CLOSED;
    if (tcp->connecting) return UV_ENOTCONN;
    return tcp->writing || tcp->queue.count > 0 || stream->queued > 0 ? UV_EBUSY : 0;
}

static int detach_tcp(cuv_stream *stream, cuv_moving *moving, const uint8_t *extra, size_t extra_count) {
    cuv_tcp *tcp = cuv_tcp_of(stream);
    // Sends the corked bytes now, because a connection with queued bytes cannot move.
    if (!tcp->destroyed) cuv_tcp_uncork(tcp);
    int error = check_tcp_can_move(stream, tcp);
    if (error < 0) return error;

    moving->tcp = save_state(stream, extra, extra_count);
    if (!moving->tcp) return CUV_E_NO_MEMORY;
    moving->fd = fcntl(cuv_tcp_fd(tcp), F_DUPFD_CLOEXEC, 0);
    if (moving->fd < 0) return -errno;

    if (tcp->memory.is_charged) {
        moving->pending = (int64_t)(cuv_tcp_fd_read_memory(moving->fd).receive_buffer + moving->tcp->count);
        cuv_memory_add_pending(moving->pending);
    }

    tcp->moving = true;
    moving->pair = tcp->pair;
    tcp->pair = NULL;
    cuv_stream_close(stream);
    return 0;
}

static cuv_stream *attach_tcp(cuv_loop *loop, cuv_moving *moving, const cuv_owner *owner, void *ctx, int *error) {
    cuv_tcp *tcp = cuv_tcp_new(loop, moving->fd, owner, ctx, error);
    if (!tcp) return NULL;
    moving->fd = -1;
    tcp->pair = moving->pair;
    moving->pair = NULL;
    tcp->eof = moving->tcp->flags & CUV_S_ENDED;
    tcp->shut_done = moving->tcp->flags & CUV_S_SHUT;
    int failed = restore_state(&tcp->stream, moving->tcp);
    if (failed < 0) cuv_stream_fail(&tcp->stream, failed);
    return &tcp->stream;
}

// TLS over TCP.

static int check_tls_can_move(const tls_stream *tls) {
    if (tls->base.dead || (tls->base.flags & (CUV_S_CLOSING | CUV_S_WRITE_BROKEN))) return CUV_E_CLOSED;
    return tls->handshaking ? UV_ENOTCONN : 0;
}

static void move_tls_state_out(tls_stream *tls, cuv_moving *moving) {
    moving->ssl = tls->ssl;
    moving->context = tls->context;
    cuv_tls_context_hold(tls->context);
    moving->name = tls->name;
    moving->notified = tls->notified;
    moving->peer_ended = tls->peer_ended;
    if (tls->peer_ended) moving->tls->flags |= CUV_S_ENDED;   // EOF can follow bytes that on_read is still handling

    tls->ssl = NULL;
    tls->name = NULL;
    tls->in = (cuv_span){NULL, 0};
    tls->base.dead = true;
}

// Inside on_read, the carrier's bytes that are not decrypted yet move as buffered bytes of the carrier.
static int detach_tls(cuv_stream *stream, cuv_moving *moving, const uint8_t *extra, size_t extra_count) {
    tls_stream *tls = tls_of(stream);
    int error = check_tls_can_move(tls);
    if (error == 0 && tls->out) error = tls_flush_output(tls, false);
    if (error == 0) error = tls_send_pending(tls, false);
    if (error == 0) error = tls->base.dead ? CUV_E_CLOSED : 0;
    if (error < 0) return error;

    moving->tls = save_state(stream, extra, extra_count);
    if (!moving->tls) return CUV_E_NO_MEMORY;
    if (tls->base.carrier->ops != &cuv_tcp_ops) return UV_EINVAL;   // TLS over TLS cannot move
    error = detach_tcp(tls->base.carrier, moving, tls->in.bytes, tls->in.count);
    if (error < 0) return error;

    move_tls_state_out(tls, moving);
    cuv_stream_close(stream);
    return 0;
}

static cuv_stream *restore_tls_stream(cuv_stream *carrier, cuv_moving *moving, const cuv_owner *owner, void *ctx) {
    tls_stream *tls = tls_new(carrier, moving->context, owner, ctx);
    if (!tls) return NULL;

    tls->ssl = moving->ssl;
    tls->name = moving->name;
    tls->notified = moving->notified;
    tls->peer_ended = moving->peer_ended;

    moving->ssl = NULL;
    moving->name = NULL;

    tls_connect_bio(tls);
    tls_take_carrier(tls);
    int failed = restore_state(&tls->base, moving->tls);
    if (failed < 0) tls_fail(tls, failed);
    return &tls->base;
}

static cuv_stream *attach_tls(cuv_loop *loop, cuv_moving *moving, const cuv_owner *owner, void *ctx, int *error) {
    cuv_stream *carrier = attach_tcp(loop, moving, NULL, NULL, error);
    if (!carrier) return NULL;
    cuv_stream *stream = restore_tls_stream(carrier, moving, owner, ctx);
    if (stream) return stream;
    *error = CUV_E_NO_MEMORY;
    cuv_stream_abort(carrier);
    return NULL;
}

// The public functions, for TCP and TLS.

cuv_moving *cuv_detach(cuv_stream *stream, const uint8_t *extra, size_t extra_count, int *error) {
    cuv_moving *moving = calloc(1, sizeof *moving);
    *error = CUV_E_NO_MEMORY;
    if (!moving) return NULL;
    moving->fd = -1;
    if (stream->ops == &cuv_tcp_ops) *error = detach_tcp(stream, moving, extra, extra_count);
    else if (stream->ops == &cuv_tls_ops) *error = detach_tls(stream, moving, extra, extra_count);
    else *error = UV_EINVAL;
    if (*error == 0) return moving;
    cuv_moving_free(moving);
    return NULL;
}

cuv_stream *cuv_attach(cuv_loop *loop, cuv_moving *moving, const cuv_owner *owner, void *ctx, int *error) {
    cuv_stream *stream =
        moving->tls ? attach_tls(loop, moving, owner, ctx, error) : attach_tcp(loop, moving, owner, ctx, error);
    cuv_moving_free(moving);
    return stream;
}

void cuv_moving_free(cuv_moving *moving) {
    if (moving->fd >= 0) close(moving->fd);
    if (moving->pending > 0) cuv_memory_add_pending(-moving->pending);
    cuv_abort_flag_set(moving->pair);
    cuv_abort_flag_release(moving->pair);
    SSL_free(moving->ssl);
    if (moving->context) cuv_tls_context_free(moving->context);
    free(moving->tcp);
    free(moving->tls);
    free(moving->name);
    free(moving);
}
