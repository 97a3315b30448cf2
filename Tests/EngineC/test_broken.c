// SPDX-License-Identifier: MIT
// Connections that end while data is on its way: a service that dies, and a client that reads slowly. Everything that
// was sent arrives, and only a complete transfer ends cleanly. The main thread plays service and client.
#include <sys/ioctl.h>
#include <unistd.h>

#include "check.h"

enum { LAST = 1024, SLOW = 64 * 1024 };

// Copies from a service to a client. The flow's end decides how the client's connection ends.
typedef struct download {
    cuv_address service;
    cuv_stream *client, *source;
    ears ears[2];
    cuv_flow_result result;
} download;

static void on_done(void *ctx, cuv_flow *flow, cuv_flow_result result) {
    (void)flow;
    download *d = ctx;
    d->result = result;
    cuv_stream_close(d->source);
    (result.end == CUV_FLOW_STREAM_END ? cuv_stream_close : cuv_stream_break_off)(d->client);
}

static void on_accept(void *ctx, cuv_listener *listener, cuv_stream *stream) {
    download *d = ctx;
    int error;
    (void)listener;
    d->client = stream;
    cuv_stream_set_owner(stream, &ears_owner, &d->ears[0]);
    d->source = cuv_tcp_dial(cuv_stream_loop(stream), &d->service, 5000, &ears_owner, &d->ears[1], &error);
    cuv_flow_config down = {.source = d->source, .sink = stream, .keep_open = true, .on_done = on_done, .ctx = d};
    CHECK(d->source && cuv_flow_start(&down));
}

static void reset(int fd) {
    struct linger at_once = {1, 0};
    setsockopt(fd, SOL_SOCKET, SO_LINGER, &at_once, sizeof at_once);
    close(fd);
}

static void wait_until_arrived(int fd) {
    for (int left = 1; left > 0; usleep(1000)) CHECK(ioctl(fd, TIOCOUTQ, &left) == 0);
}

// The client reads nothing until the service is dead. By then, the flow has paused its source.
static void everything_arrives_before_the_break(cuv_loop *loop) {
    latch closed = LATCH(2);
    download d = {.ears = {{.closed = &closed}, {.closed = &closed}}};
    cuv_address at;
    int listening = peer_listen(&d.service);
    cuv_listener *listener = listen_on(loop, 4, on_accept, &d, &at);
    int client = peer_connect(&at), service = peer_accept(listening);
    size_t total = peer_fill(service, loop, &d.source, &d.client) + 2 * LAST;
    uint8_t *bytes = malloc(total);
    pattern(bytes, 0, total);
    // The paused source reads one more piece and keeps it. The next one stays in the kernel's receive buffer.
    for (size_t left = 2 * LAST; left > 0; left -= LAST) {
        peer_send(service, bytes + total - left, LAST);
        wait_until_arrived(service);
        loop_counts(loop);   // one iteration of the loop
    }
    reset(service);
    peer_expect(client, bytes, total);
    free(bytes);
    CHECK_EQUAL(peer_read_end(client), -1);
    latch_wait(&closed);
    CHECK(d.result.end == CUV_FLOW_SOURCE_BROKE && d.result.error == CUV_E_RESET && d.result.bytes == total);
    close(client);
    close(listening);
    listener_down(loop, listener);
}

// The client needs longer than a peer usually gets to close its side, and sends something whenever it has read a part,
// as HTTP/2 clients do. If the connection closed earlier, these bytes would reset it.
static void a_slow_reader_that_sends_gets_everything(cuv_loop *loop) {
    latch closed = LATCH(2);
    download d = {.ears = {{.closed = &closed}, {.closed = &closed}}};
    cuv_address at;
    int listening = peer_listen(&d.service);
    cuv_listener *listener = listen_on(loop, 4, on_accept, &d, &at);
    int client = peer_connect(&at), service = peer_accept(listening);
    static uint8_t bytes[SLOW];
    pattern(bytes, 0, SLOW);
    peer_send(service, bytes, SLOW);
    close(service);
    for (size_t done = 0; done < SLOW; done += SLOW / 16) {
        usleep(180000);
        peer_expect(client, bytes + done, SLOW / 16);
        peer_send(client, "more", 4);
    }
    CHECK_EQUAL(peer_read_end(client), 0);
    close(client);
    latch_wait(&closed);
    CHECK(d.result.end == CUV_FLOW_STREAM_END && d.ears[0].status == 0);
    close(listening);
    listener_down(loop, listener);
}

int main(void) {
    cuv_loop *loop = loop_up("broken");
    everything_arrives_before_the_break(loop);
    a_slow_reader_that_sends_gets_everything(loop);
    loop_down(loop);
    return 0;
}
