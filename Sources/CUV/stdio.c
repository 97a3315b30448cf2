// SPDX-License-Identifier: MIT
// Standard input and output as one stream, for a program that runs piko as its connection, as ssh does. libuv copies
// between them and one end of a socket pair; the other end is the stream. Loop thread only.
#include <stddef.h>
#include <stdlib.h>
#include <unistd.h>
#include <uv.h>

#include "cuv_unix.h"
#include "loop_uv.h"

enum { LANE_BYTES = 64 * 1024, PIPES = 3 };

// One direction of copying. It reads nothing while a write is on its way.
typedef struct lane {
    uv_stream_t *from, *to;
    uv_write_t write;
    char bytes[LANE_BYTES];
} lane;

typedef struct stdio {
    uv_pipe_t in, out, end;
    lane up, down;
    uv_shutdown_t shutdown;
    cuv_hook stop;
    int open;
    void (*on_end)(void *ctx);
    void *ctx;
} stdio;

static void did_close(uv_handle_t *handle) {
    stdio *s = handle->data;
    if (--s->open > 0) return;
    if (s->on_end) s->on_end(s->ctx);
    free(s);
}

static void close_all(stdio *s) {
    uv_handle_t *all[PIPES] = {(uv_handle_t *)&s->in, (uv_handle_t *)&s->out, (uv_handle_t *)&s->end};
    cuv_hook_cancel(&s->stop);
    for (int i = 0; i < PIPES; i++)
        if (!uv_is_closing(all[i])) uv_close(all[i], did_close);
}

static void on_stop(cuv_hook *hook) { close_all((stdio *)((char *)hook - offsetof(stdio, stop))); }

static lane *lane_from(uv_handle_t *handle) {
    stdio *s = handle->data;
    return handle == (uv_handle_t *)&s->in ? &s->up : &s->down;
}

static void give_room(uv_handle_t *handle, size_t suggested, uv_buf_t *buf) {
    (void)suggested;
    *buf = uv_buf_init(lane_from(handle)->bytes, LANE_BYTES);
}

static void did_read(uv_stream_t *from, ssize_t count, const uv_buf_t *buf);

static void did_write(uv_write_t *write, int status) {
    lane *l = (lane *)((char *)write - offsetof(lane, write));
    stdio *s = l->to->data;
    if (status < 0 && l == &s->up) return;   // the stream has closed, but its last bytes may still be on their way out
    if (status < 0 || uv_read_start(l->from, give_room, did_read) < 0) close_all(s);
}

// The end of the input ends one direction, as a client does. The other end has nothing more to say after its own.
static void did_read(uv_stream_t *from, ssize_t count, const uv_buf_t *buf) {
    stdio *s = from->data;
    lane *l = lane_from((uv_handle_t *)from);
    if (count == 0) return;
    uv_read_stop(from);
    if (count == UV_EOF && l == &s->up && uv_shutdown(&s->shutdown, l->to, NULL) == 0) return;
    uv_buf_t bytes = uv_buf_init(buf->base, (unsigned)(count < 0 ? 0 : count));
    if (count < 0 || uv_write(&l->write, l->to, &bytes, 1, did_write) < 0) close_all(s);
}

static int start(stdio *s, uv_loop_t *loop, int socket) {
    uv_pipe_t *all[PIPES] = {&s->in, &s->out, &s->end};
    int fds[PIPES] = {STDIN_FILENO, STDOUT_FILENO, socket};
    int error = 0;
    for (int i = 0; i < PIPES; i++) {
        uv_pipe_init(loop, all[i], 0);
        all[i]->data = s;
        s->open++;
    }
    for (int i = PIPES - 1; i >= 0 && error == 0; i--) {
        error = uv_pipe_open(all[i], fds[i]);
        if (error < 0 && i == PIPES - 1) close(socket);
    }
    s->up.from = (uv_stream_t *)&s->in;
    s->up.to = s->down.from = (uv_stream_t *)&s->end;
    s->down.to = (uv_stream_t *)&s->out;
    if (error == 0) error = uv_read_start(s->up.from, give_room, did_read);
    return error == 0 ? uv_read_start(s->down.from, give_room, did_read) : error;
}

cuv_stream *cuv_stdio_stream(cuv_loop *loop, void (*on_end)(void *ctx), void *ctx, int *error) {
    int socket;
    cuv_stream *stream = cuv_unix_to_socket(loop, &socket, error);
    if (!stream) return NULL;
    stdio *s = calloc(1, sizeof *s);
    if (!s) {
        close(socket);
        *error = CUV_E_NO_MEMORY;
    } else {
        s->stop.run = on_stop;
        cuv_list_add(&loop->at_stop, &s->stop.link);
        *error = start(s, &loop->uv, socket);
        if (*error < 0) close_all(s);
    }
    if (*error < 0) {
        cuv_stream_close(stream);
        return NULL;
    }
    s->on_end = on_end;
    s->ctx = ctx;
    return stream;
}
