// SPDX-License-Identifier: MIT
// The internals of a TCP stream, for the other files of the engine. Include <uv.h> before this header. Loop thread
// only.
#ifndef CUV_TCP_INTERNAL_H
#define CUV_TCP_INTERNAL_H

#include <sys/socket.h>

#include "core/loop_uv.h"
#include "core/rate.h"
#include "core/stream_core.h"
#include "cuv_tcp.h"
#include "cuv_timer.h"
#include "tcp_buffers.h"

typedef struct cuv_tcp {
    cuv_stream stream;
    uv_tcp_t handle;
    cuv_queue queue;        // accepted, not passed to libuv yet: corked, or waiting for the connection or for `writing`
    struct cuv_tcp_request *writing;  // the pending uv_write; there is at most one
    cuv_hook flush;                // sends the corked bytes at the end of the iteration
    cuv_timer *timer;              // the timeout of the dial, later that of cuv_tcp_watch_peer
    bool connecting;
    bool reading;                  // libuv reads from the socket
    bool eof;                      // libuv has reported EOF
    bool shut_done;                // shutdown(2) was called
    cuv_tcp_phase phase;
    bool may_be_reading;           // closing: the peer has everything, but reads slowly
    bool closes_last;              // a graceful close waits for the peer's EOF before it half-closes
    bool has_discarded;            // see cuv_tcp_has_discarded
    bool has_refused;              // see cuv_tcp_has_refused
    bool moving;                   // the connection continues with a duplicate of the descriptor
    bool resets_if_killed;         // the system resets the connection unless this side has ended it
    bool destroyed;                // the libuv handle is closing
    cuv_tcp_memory memory;
    uint32_t turn;                 // loop iteration of the last read
    uint32_t turn_bytes;           // bytes read in that iteration
    uint8_t pieces;                // while above 0, pieces are acknowledged at once (avoid_nagle_stall)
    uint8_t backlog_score;         // how often the socket lately held more than a scratch buffer
    bool is_paced;                 // the limit for unsent bytes is exact (core/path.h)
    bool spreads;                  // the system paces its packets
    cuv_rate read_rate;            // of long reads
    uint64_t read_at;              // when bytes were last read, in milliseconds of the loop's clock
    uint64_t written_at_read;      // bytes_written at the last read
    uint64_t progress_ms;          // closing: when `undelivered` last changed
    uint64_t active_ms;            // the same, or when the peer last showed that it may be reading
    size_t undelivered;            // closing: bytes that the peer's system had not acknowledged at the last check
    size_t discarded;              // bytes that were received and discarded since the close
    struct cuv_abort_flag *pair;         // NULL unless the stream is an end of cuv_unix_pair
    cuv_link closing;              // in the loop's list of graceful closes
} cuv_tcp;

extern const cuv_stream_ops cuv_tcp_ops;

static inline cuv_tcp *cuv_tcp_of(const cuv_stream *stream) { return (cuv_tcp *)(uintptr_t)stream; }

static inline int cuv_tcp_fd(const cuv_tcp *tcp) {
    uv_os_fd_t fd = -1;
    uv_fileno((const uv_handle_t *)&tcp->handle, &fd);
    return fd;
}

/// Returns the TCP stream that `stream` is or runs on, or NULL if it is closing or there is none.
static inline cuv_tcp *open_tcp_below(const cuv_stream *stream) {
    stream = cuv_stream_bottom(stream);
    return stream->ops == &cuv_tcp_ops && !(stream->flags & CUV_S_CLOSING) ? cuv_tcp_of(stream) : NULL;
}

/// Returns how many bytes the system has not accepted yet. Unlike `queued`, it follows a partial write.
static inline size_t cuv_tcp_unwritten(const cuv_tcp *tcp) { return tcp->queue.count + tcp->handle.write_queue_size; }

static inline cuv_delivery cuv_tcp_delivery(const cuv_stream *stream) {
    const cuv_tcp *tcp = cuv_tcp_of(stream);
    return cuv_tcp_fd_read_delivery(cuv_tcp_fd(tcp), stream->bytes_written - cuv_tcp_unwritten(tcp));
}

static inline cuv_path_stats cuv_tcp_path(const cuv_stream *stream) {
    return cuv_tcp_fd_read_path_stats(cuv_tcp_fd(cuv_tcp_of(stream)));
}

/// Creates a stream from a connected or new socket. Returns NULL with *error set on failure. Takes ownership of the
/// file descriptor only on success.
cuv_tcp *cuv_tcp_new(cuv_loop *loop, int fd, const cuv_owner *owner, void *ctx, int *error);
/// Sets TCP_NODELAY, keep-alive and a limit for the unsent bytes that the system buffers.
void cuv_tcp_set_options(int fd);
/// Restores the system's retransmission timeouts, for a socket that is closed before its peer has everything.
void cuv_tcp_prepare_orphan(int fd);
void cuv_tcp_limit_unsent(cuv_stream *stream, cuv_unsent_limit limit);
/// Sends the corked bytes now. Does not call on_drain inside this call.
void cuv_tcp_uncork(cuv_tcp *tcp);

// process.c
/// Keeps the last share of descriptors free for moves between loops and for the admin port. If a descriptor for an
/// outgoing connection belongs to that share, closes it and returns UV_EMFILE. Otherwise returns the descriptor.
int cuv_check_dial_descriptor(int fd);

// unix.c
/// Returns the file descriptor of a socket that listens at `path`, or an error (< 0). Replaces a socket whose process
/// has ended.
int cuv_unix_listening_socket(const char *path, int backlog);

// address.c
/// Converts an address to a socket address. Returns its length, or 0 if the address has no family.
socklen_t cuv_address_to_socket(const cuv_address *address, struct sockaddr_storage *out);
/// Converts a socket address to an address. Returns 0 or UV_EAFNOSUPPORT.
int cuv_address_from_socket(cuv_address *out, const struct sockaddr *address);
/// Reads an address of a socket with getsockname or getpeername. Returns 0 or an error.
int cuv_socket_address(int fd, int (*get)(int, struct sockaddr *, socklen_t *), cuv_address *out);
bool cuv_socket_is_unix(int fd);
/// Returns whether both ends of a TCP connection have the same IP address.
bool cuv_socket_has_local_peer(int fd);

#endif
