// SPDX-License-Identifier: MIT
// Builds one cell of test_endings.c: a sender, the engine's streams, and a receiver that is a plain descriptor with a
// small buffer. All of it runs on one loop. The clock moves only while the loop and the kernel have nothing to do.
#ifndef ENDINGS_WORLD_H
#define ENDINGS_WORLD_H

#include "endings_kernel.h"

#include <fcntl.h>
#include <poll.h>

#include "cw_resume.h"
#include "net/tcp.h"
#include "tls_support.h"

/// What lies between the sender and the last stream. In a session, the sender is a plain socket too, and the bytes pass
/// the relays of a forward, a node and an agent.
typedef enum route { DIRECT, YAMUX, RESUMABLE, PLAIN_SESSION, RESUMABLE_SESSION, ROUTES } route;
/// The last stream, which leads to the receiver.
typedef enum kind { TCP, UNIX, STDOUT, TLS, WEBSOCKET, HTTP2, KINDS } kind;
/// What the sender does after its last byte. EXIT is a half-close and then a break. STOP also stops the loop.
typedef enum ending { HALF_CLOSE, CLOSE, BREAK, EXIT, STOP, ENDINGS } ending;
/// TALKING is slow and sends a byte before each read. PAUSED waits almost as long as it may, and STUCK for longer.
/// HALF_CLOSED is slow and has ended its own direction before the first byte.
typedef enum pace { FAST, SLOW, TALKING, PAUSED, STUCK, GONE, HALF_CLOSED, PACES } pace;
typedef enum seen_end { SAW_NOTHING, SAW_EOF, SAW_RESET } seen_end;

typedef struct cell {
    route route;
    kind kind;
    bool is_service;
    ending ending;
    pace pace;
    size_t size;
} cell;

enum { RECEIVER_BUFFER = 16 * 1024, MAX_SIZE = 700000, MAX_SOCKETS = 6 };

typedef struct world {
    cell cell;
    cuv_stream *sender;         // NULL after it has closed, like the next one
    cuv_stream *last;
    cuv_stream *accepted;       // the far end of the tunnel's stream
    cuv_relay relays[3];
    int relay_count;
    cuv_yamux *tunnel[2];
    cuv_http2 *http2[2];
    int open;                   // streams of the sender and of the hops
    int error;                  // the first one that they have reported
    bool has_timed_out;
    bool has_discarded;         // see cuv_tcp_has_discarded
    int sockets[MAX_SOCKETS];   // both ends of each TCP connection, beginning with the last stream's
    int socket_count;

    int source;                 // the sender of a session
    size_t sent;
    bool is_sending;
    bool has_reply;             // it has received the receiver's reply to its half-close

    int fd;                     // the receiver's; -1 after it has closed
    int input;                  // STDOUT: the receiver's end of standard input
    tap *wire;                  // takes the bytes of `fd`, if they need a decoder
    tap_rest wire_rest;
    cuv_stream *decoder;
    bool awaits_head;
    bool omits_length;          // HTTP2: only the end of the stream delimits the response
    bool was_reset;             // a write has taken the socket's error
    size_t received;
    seen_end end;
} world;

static cuv_loop *loop;
static uint8_t payload[MAX_SIZE];
static cuv_tls_context *tls_contexts[2];   // of the server and of the client

static bool is_session(cell c) { return c.route == PLAIN_SESSION || c.route == RESUMABLE_SESSION; }

static bool awaits_reply(cell c) {
    return is_session(c) && c.ending == HALF_CLOSE && c.kind != STDOUT && c.pace != HALF_CLOSED;
}

// A resumable stream that is closed resets its peer's direction if that stays open. A closed socket resets any byte.
static bool ends_with_reset(cell c) {
    if (c.ending == CLOSE) return c.route == RESUMABLE || (is_session(c) && c.pace == TALKING);
    return c.ending == BREAK || c.ending == EXIT;
}

// Time.

static struct tcp_info read_tcp_info(int fd) {
    struct tcp_info info = {0};
    getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &(socklen_t){sizeof info});
    return info;
}

// The kernel's timers run in real time, so its delayed acknowledgements are sent now, and the others are awaited.
static bool is_kernel_busy(const world *w) {
    bool is_busy = false;
    for (int i = 0; i < w->socket_count; i++) {
        int peer = w->sockets[i ^ 1], held = 0, unread = 1;
        if (syscall(SYS_ioctl, w->sockets[i], TIOCOUTQ, &held) < 0 || held == 0) continue;

        struct tcp_info info = read_tcp_info(w->sockets[i]);
        if (info.tcpi_state == TCP_CLOSE) continue;
        if (info.tcpi_unacked > 0) setsockopt(peer, IPPROTO_TCP, TCP_QUICKACK, &(int){1}, sizeof(int));
        ioctl(peer, FIONREAD, &unread);
        is_busy |= unread == 0 || (info.tcpi_unacked > 0 && info.tcpi_retransmits == 0);
    }
    return is_busy;
}

static bool is_loop_busy(void) {
    struct pollfd events = {.fd = uv_backend_fd(&loop->uv), .events = POLLIN};
    return !loop->ended && (uv_backend_timeout(&loop->uv) == 0 || poll(&events, 1, 0) > 0);
}

static void send_as_receiver(world *w, const void *bytes, size_t count) {
    if (send(w->fd, bytes, count, MSG_NOSIGNAL) < 0 && errno == ECONNRESET) w->was_reset = true;
}

static void send_encoded_bytes(world *w) {
    bool is_gone = w->wire_rest.gone;
    size_t *count = is_gone ? &w->wire_rest.out_count : &w->wire->out_count;
    if (*count > 0) send_as_receiver(w, is_gone ? w->wire_rest.out : w->wire->out, *count);
    *count = 0;
}

static void reset_socket(int fd) {
    setsockopt(fd, SOL_SOCKET, SO_LINGER, &(struct linger){1, 0}, sizeof(struct linger));
}

// A session's sender ends as soon as it can: a close or a reset would discard what its own kernel still holds.
static bool run_source(world *w) {
    char reply[64];
    ssize_t count = read(w->source, reply, sizeof reply);
    if (count > 0) w->has_reply = reply[count - 1] == '!';
    bool has_failed = count < 0 && errno != EAGAIN;

    if (!has_failed && w->sent < w->cell.size) {
        count = send(w->source, payload + w->sent, w->cell.size - w->sent, MSG_NOSIGNAL);
        if (count > 0) w->sent += (size_t)count;
        if (w->sent == w->cell.size && w->cell.ending != BREAK) shutdown(w->source, SHUT_WR);
        if (count > 0 || errno == EAGAIN) return count > 0;
        has_failed = true;
    }

    int held = 0;
    syscall(SYS_ioctl, w->source, TIOCOUTQ, &held);
    if (!has_failed && (held > 0 || (w->cell.ending == HALF_CLOSE && count != 0))) return count > 0;
    // EXIT: its system would reset a keepalive probe a minute later.
    if (w->cell.ending == BREAK || w->cell.ending == EXIT) reset_socket(w->source);
    close(w->source);
    w->is_sending = false;
    return true;
}

static void settle(world *worlds, int count) {
    for (int waits = 0;;) {
        turn(loop);
        bool is_busy = false, has_acted = false;
        for (world *w = worlds; w < worlds + count; w++) {
            if (w->wire) send_encoded_bytes(w);
            if (w->is_sending) has_acted |= run_source(w);
            is_busy |= is_kernel_busy(w);
        }
        if (has_acted || is_loop_busy()) continue;
        if (!is_busy) return;
        if (++waits > 3) usleep(1000);
    }
}

// The receiver.

static void take(world *w, const uint8_t *bytes, size_t count) {
    CHECK(w->received + count <= w->cell.size && memcmp(bytes, payload + w->received, count) == 0);
    w->received += count;
}

static void see_end(world *w, seen_end end) {
    if (w->end == SAW_NOTHING) w->end = end;
}

static void close_receiver(world *w) {
    if (w->fd >= 0) close(w->fd);
    if (w->input >= 0) close(w->input);
    w->fd = w->input = -1;
    settle(w, 1);
}

static size_t on_decoded(void *ctx, cuv_stream *stream, const uint8_t *bytes, size_t count) {
    (void)stream;
    world *w = ctx;
    if (!w->awaits_head) {
        take(w, bytes, count);
        return count;
    }
    const uint8_t *blank = memmem(bytes, count, "\r\n\r\n", 4);
    w->awaits_head = !blank;
    return blank ? (size_t)(blank - bytes) + 4 : 0;
}

static void on_decoded_end(void *ctx, cuv_stream *stream) {
    see_end(ctx, SAW_EOF);
    cuv_stream_shut(stream);
}

static void on_decoder_closed(void *ctx, cuv_stream *stream, int status) {
    (void)stream;
    ((world *)ctx)->decoder = NULL;
    see_end(ctx, status ? SAW_RESET : SAW_EOF);
}

static void decode_with(world *w, cuv_stream *decoder) {
    static const cuv_owner owner = {.on_closed = on_decoder_closed};
    static const cuv_reader reader = {.on_read = on_decoded, .on_end = on_decoded_end};
    CHECK(decoder);
    w->decoder = decoder;
    cuv_stream_take_over(decoder, &owner, NULL, &reader, w);
    cuv_stream_read_start(decoder);
}

/// Reads one buffer. Returns whether anything has arrived.
static bool receive(world *w) {
    uint8_t bytes[RECEIVER_BUFFER];
    ssize_t count = read(w->fd, bytes, sizeof bytes);
    if (count < 0 && errno == EAGAIN) return false;
    if (count == 0 && w->was_reset) count = -1;

    bool has_decoder = w->wire && !w->wire_rest.gone;
    if (count > 0 && has_decoder) tap_feed(w->wire, bytes, (size_t)count, 0);
    else if (count > 0) take(w, bytes, (size_t)count);
    else if (count == 0 && has_decoder) cuv_stream_deliver_end(&w->wire->base);
    else see_end(w, count == 0 ? SAW_EOF : SAW_RESET);
    settle(w, 1);
    if (w->end == SAW_EOF && awaits_reply(w->cell)) send_as_receiver(w, "!", 1);
    if (w->end != SAW_NOTHING) close_receiver(w);
    return true;
}

/// Linux keeps unread bytes after a reset, but other systems discard them. So this receiver does.
static void talk(world *w) {
    if (w->cell.kind == STDOUT) {
        CHECK(write(w->input, "?", 1) == 1);
    } else if (w->cell.kind == HTTP2) {
        send_as_receiver(w, "\0\0\x08\x06\0\0\0\0\0pingpong", 17);
    } else if (w->decoder) {
        cuv_stream_write(w->decoder, (const uint8_t *)"?", 1, false);
    } else {
        send_as_receiver(w, "?", 1);
    }
    settle(w, 1);

    if (read_tcp_info(w->fd).tcpi_state != TCP_CLOSE || ends_with_reset(w->cell) || w->received == w->cell.size) return;
    see_end(w, SAW_RESET);
    close_receiver(w);
}

// The engine's streams.

static void record_status(world *w, int status) {
    if (!w->error) w->error = status;
    w->has_timed_out |= status == CUV_E_TIMEOUT;
    w->open -= 1;
}

static void on_stream_closed(void *ctx, cuv_stream *stream, int status) {
    world *w = ctx;
    w->has_discarded |= cuv_tcp_has_discarded(stream);
    if (w->sender == stream) w->sender = NULL;
    if (w->last == stream) w->last = NULL;
    record_status(w, status);
}

static const cuv_owner stream_owner = {.on_closed = on_stream_closed};

static cuv_stream *own(world *w, cuv_stream *stream) {
    CHECK(stream);
    cuv_stream_set_owner(stream, &stream_owner, w);
    w->open += 1;
    return stream;
}

static size_t ignore_bytes(void *ctx, cuv_stream *stream, const uint8_t *bytes, size_t count) {
    (void)ctx, (void)stream, (void)bytes;
    return count;
}

static cuv_stream *stream_of_socket(int fd) {
    cuv_tcp *tcp = cuv_tcp_new(loop, fd, NULL, NULL, &(int){0});
    CHECK(tcp);
    return &tcp->stream;
}

/// Returns the engine's end. The other one has the buffer and the segments of a small device, at another address.
static cuv_stream *connect_tcp(world *w, int receive_buffer, int *peer) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK + 1)};
    int listener = socket(AF_INET, SOCK_STREAM, 0), fd = socket(AF_INET, SOCK_STREAM, 0);
    if (receive_buffer) setsockopt(listener, SOL_SOCKET, SO_RCVBUF, &(int){receive_buffer / 2}, sizeof(int));
    setsockopt(listener, IPPROTO_TCP, TCP_MAXSEG, &(int){1400}, sizeof(int));
    setsockopt(listener, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    CHECK(listener >= 0 && bind(listener, (struct sockaddr *)&address, sizeof address) == 0);
    CHECK(listen(listener, 1) == 0);
    CHECK(getsockname(listener, (struct sockaddr *)&address, &(socklen_t){sizeof address}) == 0);
    if (receive_buffer) setsockopt(fd, SOL_SOCKET, SO_RCVBUF, &(int){receive_buffer / 2}, sizeof(int));
    CHECK(fd >= 0 && connect(fd, (struct sockaddr *)&address, sizeof address) == 0);
    *peer = accept4(listener, NULL, NULL, SOCK_NONBLOCK);
    close(listener);

    cuv_tcp_set_options(fd);
    w->sockets[w->socket_count++] = fd;
    w->sockets[w->socket_count++] = *peer;
    return stream_of_socket(fd);
}

static cuv_stream *connect_unix(int send_buffer, int *peer) {
    int fds[2];
    CHECK(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, fds) == 0);
    if (send_buffer) setsockopt(fds[0], SOL_SOCKET, SO_SNDBUF, &(int){send_buffer / 2}, sizeof(int));
    *peer = fds[1];
    return stream_of_socket(fds[0]);
}

// The process would exit now, which closes its output. A timeout here means that only the input has stayed open.
static void on_output_end(void *ctx, int status) {
    CHECK(dup2(STDIN_FILENO, STDOUT_FILENO) >= 0);
    record_status(ctx, status == CUV_E_TIMEOUT ? 0 : status);
}

static cuv_stream *connect_stdout(world *w) {
    int in[2], out[2];
    CHECK(pipe2(in, O_NONBLOCK) == 0 && pipe2(out, O_NONBLOCK) == 0);
    CHECK(fcntl(out[0], F_SETPIPE_SZ, RECEIVER_BUFFER) >= 0);
    CHECK(dup2(in[0], STDIN_FILENO) >= 0 && dup2(out[1], STDOUT_FILENO) >= 0);
    close(in[0]);
    close(out[1]);
    w->input = in[1];
    w->fd = out[0];
    w->open += 1;
    return cuv_stdio_stream(loop, on_output_end, w, &(int){0});
}

static void on_request(void *ctx, cuv_http2 *session, cuv_stream *stream) {
    (void)session;
    cuv_stream_set_owner(stream, &stream_owner, ctx);
    ((world *)ctx)->last = stream;
}

static void on_http2_closed(void *ctx, cuv_http2 *session, int status) {
    (void)status;
    world *w = ctx;
    w->http2[session == w->http2[1]] = NULL;
}

static cuv_stream *connect_http2(world *w, cuv_stream *carrier) {
    static const cuv_http2_events events = {.on_stream = on_request, .on_closed = on_http2_closed};
    static const char request[] = "GET / HTTP/1.1\r\nHost: h\r\n\r\n";
    w->http2[0] = cuv_http2_new(carrier, &(cuv_http2_config){0}, &events, w);
    w->http2[1] = cuv_http2_new(&w->wire->base, &(cuv_http2_config){.client = true}, &events, w);
    decode_with(w, cuv_http2_open(w->http2[1], NULL, NULL, &(int){0}));
    cuv_stream_write(w->decoder, (const uint8_t *)request, strlen(request), false);
    w->awaits_head = true;
    do settle(w, 1);
    while (receive(w));

    char head[64];
    size_t announced = w->cell.size + (w->cell.ending == BREAK);
    int length = snprintf(head, sizeof head, "HTTP/1.1 200 OK\r\nContent-Length: %zu\r\n\r\n", announced);
    if (w->omits_length) length = snprintf(head, sizeof head, "HTTP/1.1 200 OK\r\n\r\n");
    CHECK(w->last && cuv_stream_write(w->last, (const uint8_t *)head, (size_t)length, false) == 0);
    return w->last;
}

static cuv_stream *connect_receiver(world *w) {
    if (w->cell.kind == STDOUT) return connect_stdout(w);
    if (w->cell.kind == UNIX) return connect_unix(RECEIVER_BUFFER, &w->fd);
    cuv_stream *stream = connect_tcp(w, RECEIVER_BUFFER, &w->fd);
    if (w->cell.kind == TCP) return stream;

    w->wire = tap_new(loop);
    w->wire->rest = &w->wire_rest;
    if (w->cell.kind == HTTP2) return connect_http2(w, stream);
    if (w->cell.kind == WEBSOCKET) {
        decode_with(w, cuv_ws_wrap(&w->wire->base, &(cuv_ws_config){.client = true, .half_close = true}, NULL, NULL));
        return cuv_ws_wrap(stream, &(cuv_ws_config){.half_close = true}, NULL, NULL);
    }

    decode_with(w, cuv_tls_wrap(&w->wire->base, tls_contexts[1], "localhost", false, false, 0, NULL, NULL));
    stream = cuv_tls_wrap(stream, tls_contexts[0], NULL, false, false, 0, NULL, NULL);
    do settle(w, 1);
    while (receive(w));
    return stream;
}

static void on_tunnel_stream(void *ctx, cuv_yamux *session, cuv_stream *stream) {
    (void)session;
    cuv_stream_set_owner(stream, &stream_owner, ctx);
    ((world *)ctx)->accepted = stream;
}

static void on_tunnel_closed(void *ctx, cuv_yamux *session, int status) {
    (void)status;
    world *w = ctx;
    w->tunnel[session == w->tunnel[1]] = NULL;
}

/// Returns the near end of a stream, and sets `accepted`. The tunnel sends no pings, which a moved clock would miss.
static cuv_stream *open_tunnel_stream(world *w) {
    static const cuv_yamux_events events = {.on_stream = on_tunnel_stream, .on_closed = on_tunnel_closed};
    int peer;
    cuv_stream *carriers[2] = {connect_unix(0, &peer)};
    carriers[1] = stream_of_socket(peer);
    for (int i = 0; i < 2; i++) {
        cuv_yamux_config config = {.client = i == 1, .ping_interval_ms = INT32_MAX, .ping_timeout_ms = INT32_MAX};
        w->tunnel[i] = usual_session_new(carriers[i], &config, &events, w);
    }
    cuv_stream *stream = cuv_yamux_open(w->tunnel[0], &stream_owner, w, &(int){0});
    settle(w, 1);
    CHECK(w->accepted);
    return stream;
}

static void on_carrier_lost(void *ctx, cuv_stream *stream, int error) {
    (void)ctx, (void)error;
    cuv_resume_give_up(stream, CUV_E_INTERRUPTED, CW_RESUME_EXPIRED);
}

static void on_released(void *ctx) { (void)ctx; }

static cuv_stream *make_resumable(cuv_stream *carrier) {
    static const cuv_resume_events events = {.on_lost = on_carrier_lost, .on_released = on_released};
    cuv_stream *stream = cuv_resume_new(carrier, &events, NULL, NULL, NULL);
    cuv_resume_greet(stream);
    return stream;
}

static void join(world *w, cuv_stream *first, cuv_stream *second) {
    cuv_relay_start(&w->relays[w->relay_count++], first, second);
}

static void build_session(world *w) {
    enum { HOP_BUFFER = 64 * 1024 };
    bool is_resumable = w->cell.route == RESUMABLE_SESSION;
    cuv_stream *source = own(w, connect_tcp(w, HOP_BUFFER, &w->source));
    cuv_stream *client = w->cell.is_service ? source : w->last, *service = w->cell.is_service ? w->last : source;
    cuv_tcp_watch_peer(service, false);

    int peer;
    cuv_stream *dialed = connect_tcp(w, HOP_BUFFER, &peer);
    dialed = cuv_ws_wrap(dialed, &(cuv_ws_config){.client = true, .half_close = true}, NULL, NULL);
    cuv_stream *downstream = cuv_ws_wrap(stream_of_socket(peer), &(cuv_ws_config){.half_close = true}, NULL, NULL);
    cuv_stream *upstream = open_tunnel_stream(w);

    join(w, client, own(w, is_resumable ? make_resumable(dialed) : dialed));
    join(w, own(w, downstream), own(w, upstream));
    join(w, own(w, is_resumable ? make_resumable(w->accepted) : w->accepted), service);
}

static void build(world *w, cell cell) {
    static const cuv_reader reader = {.on_read = ignore_bytes};
    *w = (world){.cell = cell, .input = -1};
    w->last = own(w, connect_receiver(w));
    if (is_session(cell)) return build_session(w);

    w->sender = w->last;
    if (cell.is_service) cuv_tcp_watch_peer(w->last, false);
    if (cell.route != DIRECT) {
        cuv_stream *near = open_tunnel_stream(w);
        w->sender = own(w, cell.route == RESUMABLE ? make_resumable(near) : near);
        cuv_stream *far = own(w, cell.route == RESUMABLE ? make_resumable(w->accepted) : w->accepted);
        join(w, cell.is_service ? far : w->last, cell.is_service ? w->last : far);
    }
    cuv_stream_set_reader(w->sender, &reader, w);
    cuv_stream_read_start(w->sender);
    settle(w, 1);
}

static void send_and_end(world *w) {
    ending ending = w->cell.ending;
    if (w->cell.pace == HALF_CLOSED) {
        CHECK(shutdown(w->fd, SHUT_WR) == 0);
        settle(w, 1);
    }

    w->is_sending = is_session(w->cell);
    if (w->is_sending) return settle(w, 1);

    CHECK_EQUAL(cuv_stream_write(w->sender, payload, w->cell.size, false), 0);
    settle(w, 1);

    // A service's job is complete only after a half-close.
    bool shuts = ending == HALF_CLOSE || ending == EXIT || (w->cell.is_service && ending != BREAK);
    if (w->sender && shuts) cuv_stream_shut(w->sender);
    settle(w, 1);
    if (w->sender && (ending == CLOSE || ending == STOP)) cuv_stream_close(w->sender);
    if (w->sender && (ending == BREAK || ending == EXIT)) cuv_stream_break_off(w->sender);
    if (ending == STOP) cuv_loop_stop(loop);
    settle(w, 1);
}

static void tear_down(world *worlds, int count) {
    for (world *w = worlds; w < worlds + count; w++) {
        if (w->is_sending) close(w->source);
        w->is_sending = false;
        w->socket_count = 0;
        close_receiver(w);
        for (int i = 0; i < w->relay_count; i++) cuv_relay_abort(&w->relays[i]);
        if (w->sender) cuv_stream_abort(w->sender);
        if (w->decoder) cuv_stream_abort(w->decoder);
        for (int i = 0; i < 2; i++) {
            if (w->tunnel[i]) cuv_yamux_abort(w->tunnel[i]);
            if (w->http2[i]) cuv_http2_abort(w->http2[i]);
        }
    }
    cuv_loop_stop(loop);
    for (int seconds = 0; !loop->ended; seconds++) {
        CHECK(seconds < 10);
        settle(worlds, count);
        advance_time(1000);
    }
    end_loop(loop);
    for (world *w = worlds; w < worlds + count; w++) free(w->wire_rest.out);
}

#endif
