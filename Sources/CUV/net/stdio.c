// SPDX-License-Identifier: MIT
// Standard input and output as one stream, for a program that runs piko as its connection, as ssh does. The output
// outlives the stream: what was written reaches its reader, however long that takes. Loop thread only.
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>
#include <uv.h>

#include "core/gather.h"
#include "core/loop_uv.h"
#include "core/stream_core.h"
#include "cuv_timer.h"
#include "cuv_unix.h"
#include "system/system.h"

enum {
    SPANS = 32,             // maximum number of spans per system call
    BULK_BYTES = 1 << 20,   // a direction that has carried this much gets a larger pipe
    PIPE_BYTES = 1 << 20,   // the most that Linux allows an ordinary user; with 256 KiB, a download costs twice the CPU
};

typedef struct stdio_stream {
    cuv_stream base;
    uv_pipe_t in, out;
    uv_write_t write;
    cuv_queue queue;        // output that the descriptor has not taken
    size_t writing;         // bytes at the start of the queue that libuv is writing
    cuv_hook read_file;
    cuv_hook stop;
    cuv_timer *pause;       // exists while the wait for input is limited, and runs while that is awaited
    char first[4];          // the first bytes of the input
    size_t first_count;
    int references;         // the stream and the two handles
    int flags[2];           // original flags of input and output; libuv changes them, and other programs share them
    bool has_grown[2];
    bool reads_file;        // the system cannot poll the input, but reading it does not wait
    int status;
    cuv_on_stdio_end on_end;
    void *ctx;
} stdio_stream;

static bool is_open(const stdio_stream *s) { return !(s->base.flags & CUV_S_CLOSING); }
static bool has_descriptors(const stdio_stream *s) { return !uv_is_closing((const uv_handle_t *)&s->in); }
static bool has_output(const stdio_stream *s) { return !uv_is_closing((const uv_handle_t *)&s->out); }

// A pipe of the default size takes a quarter of one read from the network, and each part costs a wake-up.
static void grow_pipe_for_bulk(stdio_stream *s, int fd, uint64_t carried) {
    if (carried < BULK_BYTES || s->has_grown[fd]) return;
    s->has_grown[fd] = true;
    cuv_fd_grow_pipe(fd, PIPE_BYTES);
}

// Ending.

static void release(stdio_stream *s) {
    if (--s->references > 0) return;
    cuv_queue_clear(s->base.loop, &s->queue);
    cuv_loop_tally(s->base.loop)->connections--;
    for (int fd = STDIN_FILENO; fd <= STDOUT_FILENO; fd++) fcntl(fd, F_SETFL, s->flags[fd]);
    if (s->on_end) s->on_end(s->ctx, s->status);
    free(s);
}

static void release_stream(cuv_stream *stream) { release((stdio_stream *)stream); }
static void on_handle_closed(uv_handle_t *handle) { release(handle->data); }

static void close_descriptors(stdio_stream *s, int status) {
    if (!has_descriptors(s)) return;
    s->status = status;
    cuv_hook_cancel(&s->stop);
    cuv_hook_cancel(&s->read_file);
    uv_close((uv_handle_t *)&s->in, on_handle_closed);
    if (has_output(s)) uv_close((uv_handle_t *)&s->out, on_handle_closed);
    cuv_timer_free(&s->pause);
}

// The stream's user sees what a TCP client would cause. `on_end` gets the real error.
static void fail(stdio_stream *s, int error) {
    close_descriptors(s, error);
    if (!is_open(s)) return;
    cuv_stream_break(&s->base, CUV_E_RESET);
    cuv_stream_finish_soon(&s->base, CUV_E_RESET);
}

static void on_loop_stop(cuv_hook *hook) { fail(CUV_CONTAINER(hook, stdio_stream, stop), CUV_E_ABORTED); }

// A service that still reads must not take its input for complete.
static void give_up_input(void *ctx) { fail(ctx, CUV_E_TIMEOUT); }

static void limit_wait_for_input(stdio_stream *s) {
    s->pause = cuv_timer_new(s->base.loop, give_up_input, s);
    if (!s->pause) return fail(s, CUV_E_NO_MEMORY);
    if (s->base.flags & CUV_S_FLOWING) cuv_timer_arm(s->pause, CUV_DRAIN_BRIEF_MS);
}

// SSH has no use for a half-closed connection. ssh misses the end of the output if sudo or a script holds that open.
static bool is_ssh(const stdio_stream *s) { return memcmp(s->first, "SSH-", sizeof s->first) == 0; }

static void end_input(stdio_stream *s) {
    close_descriptors(s, 0);
    if (is_open(s)) cuv_loop_soon(s->base.loop, &s->read_file);
}

static bool is_one_file(void) {
    struct stat in, out;
    if (fstat(STDIN_FILENO, &in) < 0 || fstat(STDOUT_FILENO, &out) < 0) return false;
    return in.st_dev == out.st_dev && in.st_ino == out.st_ino;
}

// Shows the parent the end of the output. A socket may be the input too. Any other may be shared with a script.
static void close_output(stdio_stream *s) {
    uv_close((uv_handle_t *)&s->out, on_handle_closed);
    if (is_one_file() && shutdown(STDOUT_FILENO, SHUT_WR) == 0) return;

    int null = open("/dev/null", O_WRONLY | O_CLOEXEC);
    if (null < 0) return;
    fcntl(STDOUT_FILENO, F_SETFL, s->flags[STDOUT_FILENO]);
    dup2(null, STDOUT_FILENO);
    close(null);
}

// A service that has half-closed still reads. One that has closed looks the same, and the input may never end. So
// the input is awaited without a limit only if the service has sent nothing, or once the input has continued.
static void end_if_written(stdio_stream *s) {
    if (s->queue.count > 0 || !(s->base.flags & (CUV_S_SHUT | CUV_S_CLOSING)) || !has_descriptors(s)) return;
    if (!is_open(s) || (s->base.flags & CUV_S_ENDED) || isatty(STDIN_FILENO)) return end_input(s);

    if (!has_output(s)) return;
    close_output(s);
    if (s->base.bytes_written > 0 || is_ssh(s)) limit_wait_for_input(s);
}

// Reading.

static void on_alloc(uv_handle_t *handle, size_t suggested, uv_buf_t *buf) {
    (void)suggested;
    const stdio_stream *s = handle->data;
    *buf = uv_buf_init((char *)s->base.loop->scratch->bytes, CUV_SCRATCH);
}

static void stop_reading(cuv_stream *stream) {
    stdio_stream *s = (stdio_stream *)stream;
    if (!has_descriptors(s)) return;
    cuv_hook_cancel(&s->read_file);
    if (s->pause) cuv_timer_disarm(s->pause);
    uv_read_stop((uv_stream_t *)&s->in);
}

// After the stream has closed, input is discarded: the parent may write all of it before it reads any output.
static void on_read(uv_stream_t *handle, ssize_t count, const uv_buf_t *buf) {
    (void)buf;
    stdio_stream *s = handle->data;
    cuv_loop *loop = s->base.loop;
    if (count < 0) stop_reading(&s->base);
    if (count == 0 || !is_open(s)) return;
    if (count == UV_EOF) return cuv_stream_deliver_end(&s->base);
    if (count < 0) return fail(s, (int)count);

    cuv_buf *read = loop->scratch;
    size_t part = (size_t)cuv_smaller((uint64_t)count, sizeof s->first - s->first_count);
    memcpy(s->first + s->first_count, read->bytes, part);
    s->first_count += part;
    cuv_timer_free(&s->pause);
    if (is_ssh(s) && !has_output(s)) limit_wait_for_input(s);

    read->end = (uint32_t)count;
    int error = cuv_gather_deliver(&s->base, read);
    if (read != loop->scratch) cuv_buf_give(loop, read);
    if (error < 0) return fail(s, error);

    grow_pipe_for_bulk(s, STDIN_FILENO, s->base.bytes_read);
    if (is_open(s) && !(s->base.flags & CUV_S_FLOWING)) stop_reading(&s->base);
}

static void on_read_file(cuv_hook *hook) {
    stdio_stream *s = CUV_CONTAINER(hook, stdio_stream, read_file);
    if (!has_descriptors(s)) return cuv_stream_deliver_end(&s->base);

    ssize_t count = read(STDIN_FILENO, s->base.loop->scratch->bytes, CUV_SCRATCH);
    if (count <= 0) count = count == 0 ? UV_EOF : -errno;
    cuv_loop_soon(s->base.loop, hook);
    on_read((uv_stream_t *)&s->in, count, NULL);
}

static void start_reading(cuv_stream *stream) {
    stdio_stream *s = (stdio_stream *)stream;
    if (!has_descriptors(s) || stream->flags & CUV_S_ENDED) return;
    if (s->pause) cuv_timer_arm(s->pause, CUV_DRAIN_BRIEF_MS);
    if (s->reads_file) return cuv_loop_soon(stream->loop, &s->read_file);
    int error = uv_read_start((uv_stream_t *)&s->in, on_alloc, on_read);
    if (error < 0 && error != UV_EALREADY) fail(s, error);
}

// Writing.

static unsigned to_uv_bufs(const cuv_span *spans, int count, uv_buf_t *bufs) {
    unsigned used = (unsigned)cuv_smaller((uint64_t)count, SPANS);
    for (unsigned i = 0; i < used; i++)
        bufs[i] = uv_buf_init((char *)(uintptr_t)spans[i].bytes, (unsigned)spans[i].count);
    return used;
}

static void on_written(uv_write_t *write, int status);

static int write_queue(stdio_stream *s) {
    if (s->writing > 0 || s->queue.count == 0) return 0;
    cuv_span spans[SPANS];
    uv_buf_t bufs[SPANS];
    s->writing = CUV_QUEUE_HIGH;
    unsigned count = to_uv_bufs(spans, cuv_queue_spans(&s->queue, 0, &s->writing, spans, SPANS), bufs);
    return uv_write(&s->write, (uv_stream_t *)&s->out, bufs, count, on_written);
}

static void on_written(uv_write_t *write, int status) {
    stdio_stream *s = CUV_CONTAINER(write, stdio_stream, write);
    if (!has_descriptors(s)) return;
    if (status < 0) return fail(s, status);

    size_t written = s->writing;
    s->writing = 0;
    cuv_queue_drop(s->base.loop, &s->queue, written);
    if ((status = write_queue(s)) < 0) return fail(s, status);
    if (is_open(s)) cuv_stream_dequeue(&s->base, written);
    end_if_written(s);
}

static int write_spans(cuv_stream *stream, const cuv_span *spans, int count, bool more) {
    (void)more;
    stdio_stream *s = (stdio_stream *)stream;
    grow_pipe_for_bulk(s, STDOUT_FILENO, stream->bytes_written);

    uv_buf_t bufs[SPANS];
    size_t before = s->queue.count;
    int result = before > 0 ? 0 : uv_try_write((uv_stream_t *)&s->out, bufs, to_uv_bufs(spans, count, bufs));
    if (result == UV_EAGAIN) result = 0;
    if (result >= 0) result = cuv_queue_append_spans(stream->loop, &s->queue, spans, count, (size_t)result);
    if (result >= 0) result = write_queue(s);
    if (result >= 0) {
        cuv_stream_queue(stream, s->queue.count - before);
        return 0;
    }
    fail(s, result);
    return CUV_E_RESET;
}

// libuv reports a write only when it is complete, which takes a slow reader minutes.
static uint64_t progress(const cuv_stream *stream) {
    const stdio_stream *s = (const stdio_stream *)stream;
    return stream->bytes_written - (s->queue.count - s->writing) - s->out.write_queue_size;
}

static int shut(cuv_stream *stream) {
    end_if_written((stdio_stream *)stream);
    return 0;
}

static void abort_stream(cuv_stream *stream, int error) {
    stdio_stream *s = (stdio_stream *)stream;
    cuv_hook_cancel(&s->read_file);
    cuv_stream_finish_soon(stream, error);
    end_if_written(s);
    if (!s->reads_file) start_reading(stream);
}

static void close_stream(cuv_stream *stream) { abort_stream(stream, 0); }

static const cuv_stream_ops stdio_ops = {
    .name = "stdio",
    .read_start = start_reading,
    .read_stop = stop_reading,
    .write = write_spans,
    .shut = shut,
    .close = close_stream,
    .abort = abort_stream,
    .release = release_stream,
    .progress = progress,
};

cuv_stream *cuv_stdio_stream(cuv_loop *loop, cuv_on_stdio_end on_end, void *ctx, int *error) {
    stdio_stream *s = calloc(1, sizeof *s);
    *error = CUV_E_NO_MEMORY;
    if (!s) return NULL;

    cuv_stream_init(&s->base, loop, &stdio_ops, NULL, NULL);
    cuv_loop_tally(loop)->connections++;
    uv_handle_type input = uv_guess_handle(STDIN_FILENO);
    s->reads_file = input == UV_FILE || input == UV_UNKNOWN_HANDLE;
    for (int fd = STDIN_FILENO; fd <= STDOUT_FILENO; fd++) s->flags[fd] = fcntl(fd, F_GETFL);

    uv_pipe_init(&loop->uv, &s->in, 0);
    uv_pipe_init(&loop->uv, &s->out, 0);
    s->in.data = s->out.data = s;
    s->references = 2;
    *error = uv_pipe_open(&s->out, STDOUT_FILENO);
    if (*error == 0) *error = uv_pipe_open(&s->in, STDIN_FILENO);
    if (*error < 0) {
        close_descriptors(s, *error);
        return NULL;
    }

    s->references++;
    s->on_end = on_end;
    s->ctx = ctx;
    s->read_file.run = on_read_file;
    s->stop.run = on_loop_stop;
    cuv_list_add(&loop->at_stop, &s->stop.link);
    // The first input is read ahead, so that it reaches a service that ends its output at once.
    start_reading(&s->base);
    return &s->base;
}
