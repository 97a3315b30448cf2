// SPDX-License-Identifier: MIT
// Fuzzes everything that reads UDP: a public port, a node and an agent with a channel between them, and the agent's
// sockets to a service. The input is a sequence of datagrams, of records in the tunnel and on lanes, and of time. The
// target knows the keys, so it also seals what a peer could send. No packet reaches the system. Holds: a datagram
// without a seal is dropped at the sealed ports; each channel closes once; nothing is left on the loop.
// fuzz-sources: Sources/CUV/[!u]*/*.c Sources/CUV/udp/[!u]*.c Tests/EngineC/tunnel_support.c Tests/EngineC/check.c
// fuzz-libraries: uv crypto ssl nghttp2
// fuzz-seeds: udp.hex
#include "session.h"

#define cuv_udp_fd_send capture_messages
#define cuv_udp_fd_receive receive_message
#include "udp/udp.c"

#include "cuv_channel.h"
#include "cuv_seal.h"
#include "cw_big_endian.h"

enum { NODE, AGENT, SIDES };
enum { SOCKETS = 8, NUMBERS = 8, TAPS = 3, STREAMS = 4, CAPTURED = 16, DATAGRAM = 2048, MAX_STEPS = 200 };
enum { SEAL_HEAD = 8, SEAL_TAG = 12, KEY_BITS = 23, OFFER_NUMBER = 22, OFFER_SECRETS = 26, RECORD_HEAD = 10 };
enum { PUBLIC_SOCKET, NODE_SOCKET, AGENT_SOCKET };   // in the order in which they open; services follow

typedef struct datagram {
    int fd;
    size_t count;
    uint16_t segment;
    uint8_t bytes[DATAGRAM];
} datagram;

static struct {
    cuv_loop *loop;
    cuv_channel *channels[SIDES];
    tap *taps[SIDES][TAPS];   // the first is the tunnel
    tap_rest rests[SIDES][TAPS];
    int tap_count;
    uint8_t offer[CUV_PACKET_OFFER_SIZE];
    uint32_t numbers[NUMBERS], number_count;   // of the session, and of its clients
    cuv_udp *sockets[SOCKETS];
    int socket_count;
    cuv_stream *streams[STREAMS];              // clients of the public port that are not in the channel
    cuv_datagram_byte_counts counts;
    datagram captured[CAPTURED], incoming;
    int captured_count;
    cuv_address from;
} run;

static cuv_address loopback(uint8_t host, uint16_t port) {
    return (cuv_address){.family = 4, .port = port, .bytes = {127, 0, 0, host}};
}

static uint32_t take(int count) {
    uint32_t value = 0;
    for (; count > 0; count--) value = value << 8 | next();
    return value;
}

// Zeroes stand in for what the input lacks, so that short inputs give long packets.
static size_t take_bytes(uint8_t *out, size_t max_count) {
    size_t count = take(2) % max_count, given = take(1);
    memset(out, 0, count);
    for (size_t i = 0; i < given && i < count; i++) out[i] = (uint8_t)take(1);
    return count;
}

// The network.

int capture_messages(int fd, cuv_udp_message *messages, int count) {
    for (int i = 0; i < count && run.captured_count < CAPTURED; i++) {
        struct msghdr *head = &messages[i].head;
        if (head->msg_iov->iov_len > DATAGRAM) continue;
        datagram *copy = &run.captured[run.captured_count++];
        *copy = (datagram){.fd = fd, .count = head->msg_iov->iov_len};
        memcpy(copy->bytes, head->msg_iov->iov_base, copy->count);
        struct cmsghdr *first = CMSG_FIRSTHDR(head);
        if (first && first->cmsg_level == IPPROTO_UDP) memcpy(&copy->segment, CMSG_DATA(first), sizeof copy->segment);
    }
    return count;
}

int receive_message(int fd, cuv_udp_message *messages, int count) {
    (void)count;
    if (fd != run.incoming.fd) return 0;
    run.incoming.fd = -1;

    struct msghdr *head = &messages->head;
    memcpy(head->msg_iov->iov_base, run.incoming.bytes, run.incoming.count);
    messages->length = (unsigned)run.incoming.count;
    head->msg_namelen = cuv_address_to_socket(&run.from, head->msg_name);
    head->msg_controllen = 0;
    int segment = run.incoming.segment;
    add_ancillary_data(head, head->msg_control, IPPROTO_UDP, CUV_UDP_RECEIVED_SIZE, &segment, sizeof segment);
    return 1;
}

static void add_socket(uv_handle_t *handle, void *ctx) {
    (void)ctx;
    if (handle->type != UV_POLL || run.socket_count == SOCKETS) return;
    run.sockets[run.socket_count++] = CUV_CONTAINER((uv_poll_t *)handle, cuv_udp, poll);
}

static void find_sockets(void) {
    run.socket_count = 0;
    uv_walk(&run.loop->uv, add_socket, NULL);
}

// Returns whether there is such a socket.
static bool deliver(int socket, const datagram *packet, cuv_address from) {
    find_sockets();
    if (socket >= run.socket_count || run.sockets[socket]->closing) return false;
    run.incoming = *packet;
    run.incoming.fd = run.sockets[socket]->fd;
    run.from = from;
    receive_batch(run.sockets[socket]);
    return true;
}

static tap *open_tap(int side, int index) {
    tap *found = index < run.tap_count && !run.rests[side][index].gone ? run.taps[side][index] : NULL;
    return found && !cuv_stream_is_closing(&found->base) ? found : NULL;
}

// Carries what node and agent have sent to each other.
static void carry(void) {
    for (int i = 0; i < run.tap_count * SIDES; i++) {
        tap *from = open_tap(i % SIDES, i / SIDES), *to = open_tap(1 - i % SIDES, i / SIDES);
        if (!from || !to || from->out_count == 0) continue;
        size_t count = from->out_count, first = from->base.bytes_written == count ? sizeof run.offer : 0;
        bool has_record = i == NODE && count >= first + RECORD_HEAD;
        if (has_record && run.number_count < NUMBERS) run.numbers[run.number_count++] = read32(from->out + first + 2);

        // Feeding turns the loop, which can write to `from` or free it.
        uint8_t *bytes = memcpy(malloc(count), from->out, count);
        tap_forget(from);
        tap_feed(to, bytes, count, 0);
        free(bytes);
    }

    for (int i = 0; i < run.captured_count; i++) {
        find_sockets();
        for (int socket = NODE_SOCKET; socket <= AGENT_SOCKET && socket < run.socket_count; socket++) {
            if (run.sockets[socket]->fd != run.captured[i].fd) continue;
            deliver(NODE_SOCKET + AGENT_SOCKET - socket, &run.captured[i], loopback(1, 1));
            break;
        }
    }
    run.captured_count = 0;
}

// The users of the engine.

static size_t on_read(void *ctx, cuv_stream *stream, const uint8_t *bytes, size_t count) {
    (void)ctx, (void)stream, (void)bytes;
    return count;
}

static void on_end(void *ctx, cuv_stream *stream) {
    (void)ctx;
    cuv_stream_close(stream);
}

static void on_stream_closed(void *ctx, cuv_stream *stream, int status) {
    (void)stream, (void)status;
    if (ctx) *(cuv_stream **)ctx = NULL;
}

static void on_accepted(void *ctx, cuv_stream *stream) {
    cuv_stream *client = *(cuv_stream **)ctx;
    if (!client || !cuv_channel_splice_client(stream, client, &run.from, NULL)) cuv_stream_abort(stream);
}

static void on_unreachable(void *ctx, const cuv_address *address, int error, bool is_outage) {
    (void)ctx, (void)address, (void)error, (void)is_outage;
}

static void ignore(void *ctx) { (void)ctx; }
static void on_limit(void *ctx, cuv_amplification_limit limit) { (void)ctx, (void)limit; }
static void on_client_end(void *ctx, const cuv_channel_client *end, int error) { (void)ctx, (void)end, (void)error; }
static bool permits(const cuv_address *to, const cuv_address *node) { return node && to->bytes[3] != 2; }

static const cuv_reader reader = {.on_read = on_read, .on_end = on_end};
static const cuv_owner stream_owner = {.on_closed = on_stream_closed};
static const cuv_owner request_owner = {.on_open = on_accepted};
static const cuv_packet_service_events service_events = {.on_unreachable = on_unreachable, .on_closed = ignore};

// The client's port selects what happens to it.
static void on_public_client(void *ctx, cuv_stream *stream, const cuv_address *from, const cuv_address *to) {
    (void)ctx;
    cuv_stream **slot = &run.streams[from->port % STREAMS];
    cuv_stream_set_owner(stream, &stream_owner, *slot ? NULL : slot);
    if (*slot) return cuv_stream_abort(stream);
    *slot = stream;

    int error;
    if (from->port % STREAMS < 2 && run.channels[NODE]) {
        cuv_channel_open_client(run.channels[NODE], (cuv_span){0}, &request_owner, slot, &error);
        return;
    }
    cuv_packet_expect_datagram_offer(stream, to, permits, &run.counts);
    cuv_stream_set_reader(stream, &reader, NULL);
    if (from->port % 2) cuv_stream_read_start(stream);
}

static void on_agent_client(void *ctx, cuv_stream *stream) {
    (void)ctx;
    int error;
    cuv_address address = loopback(1, 1), chosen;
    bool has_header = cuv_loop_now_ms(run.loop) % 2;
    cuv_stream *service = cuv_packet_dial(run.loop, &address, 1, has_header, &service_events, NULL, &chosen, &error);
    cuv_stream_set_owner(stream, &stream_owner, NULL);
    if (!service) return cuv_stream_abort(stream);
    cuv_stream_set_owner(service, &stream_owner, NULL);
    CHECK(cuv_channel_splice_client(stream, service, &chosen, NULL));
}

static void on_channel_closed(void *ctx) {
    CHECK(*(cuv_channel **)ctx);
    *(cuv_channel **)ctx = NULL;
}

static const cuv_packet_port_events port_events = {.on_client = on_public_client, .on_limit = on_limit};
static const cuv_channel_events channel_events = {
    .on_client = on_agent_client, .on_client_end = on_client_end, .on_path_change = ignore,
    .on_closed = on_channel_closed, .permits = permits};

static void connect_sides(void) {
    int index = run.tap_count++;
    for (int side = 0; side < SIDES; side++) {
        tap *end = run.taps[side][index] = tap_new(run.loop);
        end->rest = &run.rests[side][index];
        cuv_address node = loopback(1, 1);
        cuv_channel **channel = &run.channels[side];
        if (index == 0) *channel = cuv_channel_new(&end->base, side == NODE, &node, &channel_events, channel);
        else if (!*channel || !cuv_channel_add_lane(*channel, &end->base)) cuv_stream_abort(&end->base);
    }
}

// The steps.

static cuv_address take_address(void) {
    uint32_t choice = take(1);
    return loopback((uint8_t)(1 + choice / 64), (uint16_t)(1 + choice % 64));
}

// The highest bit marks a control message.
static uint32_t take_number(void) {
    uint32_t choice = take(1);
    return (run.numbers[choice % NUMBERS] & INT32_MAX) | (choice & 0x80) << 24;
}

static void send_unsealed(int socket) {
    datagram packet = {.segment = (uint16_t)take(1)};
    packet.count = take_bytes(packet.bytes, DATAGRAM);
    bool is_sealed_port = socket == NODE_SOCKET || (socket == AGENT_SOCKET && run.channels[AGENT]);
    if (is_sealed_port && packet.count >= 4) write32(packet.bytes, take_number());

    uint64_t before = cuv_udp_dropped(CUV_DROP_INVALID);
    if (deliver(socket, &packet, take_address()) && is_sealed_port) CHECK(cuv_udp_dropped(CUV_DROP_INVALID) > before);
}

static void send_sealed(int side) {
    uint8_t text[DATAGRAM - SEAL_HEAD - SEAL_TAG], key[CUV_SEAL_SECRET_SIZE], salt[8] = {0};
    datagram packet = {0};
    uint32_t counter = take(4);
    write32(packet.bytes, take_number());
    write32(packet.bytes + 4, counter);
    size_t count = take_bytes(text, sizeof text);
    packet.count = SEAL_HEAD + count + SEAL_TAG;

    write32(salt + 4, counter >> KEY_BITS);
    const uint8_t *secret = run.offer + OFFER_SECRETS + side * CUV_SEAL_SECRET_SIZE;
    CHECK_EQUAL(cuv_derive(secret, salt, sizeof salt, "piko packets", key, sizeof key), 0);
    cuv_seal *seal = cuv_seal_make(key);
    cuv_seal_set_tag_size(seal, SEAL_TAG);
    CHECK_EQUAL(cuv_seal_close(seal, counter, packet.bytes, 4, text, count, packet.bytes + SEAL_HEAD), 0);
    cuv_seal_free(seal);
    deliver(NODE_SOCKET + side, &packet, take_address());
}

static void send_record(tap *to, bool is_well_formed) {
    uint8_t record[RECORD_HEAD + DATAGRAM];
    write32(record + 2, take_number());
    write32(record + 6, take(4));
    size_t count = take_bytes(record + RECORD_HEAD, DATAGRAM);
    write16(record, (uint16_t)(is_well_formed ? count : take(2)));
    if (to) tap_feed(to, record, RECORD_HEAD + count, take(1));
}

static void write_to_client(cuv_stream *stream) {
    uint8_t bytes[DATAGRAM];
    size_t count = take_bytes(bytes, DATAGRAM);
    if (stream) cuv_stream_write(stream, bytes, count, false);
}

static void take_step(void) {
    uint32_t step = take(1), which = step >> 4;
    tap *chosen = open_tap(which % SIDES, which / SIDES % TAPS);
    switch (step % 16) {
    case 0: send_unsealed(which % SOCKETS); break;
    case 1: send_sealed(which % SIDES); break;
    case 2: send_record(chosen, true); break;
    case 3: send_record(chosen, false); break;
    case 4: write_to_client(run.streams[which % STREAMS]); break;
    case 5: advance_time(1 << (which + which / 2)); break;
    case 6: if (run.tap_count < TAPS) connect_sides(); break;
    case 7: if (chosen) cuv_stream_abort(&chosen->base); break;
    case 8: if (chosen) chosen->blocked = true; break;
    case 9: if (chosen) tap_unblock(chosen); break;
    case 10: run.captured_count = 0; break;
    default: carry(); break;
    }
    turn(run.loop);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    memset(&run, 0, sizeof run);
    input = (cuv_span){data, size};
    run.incoming.fd = -1;
    freeze_time();
    run.loop = cuv_loop_create(&(int){0});

    int error;
    cuv_address any = loopback(1, 0);
    cuv_packet_port *port = cuv_packet_listen(run.loop, &any, take(1) % 2, &port_events, NULL, &error);
    CHECK(port && cuv_packet_open_encrypted_port(run.loop, &any, 0, 1) == 0);
    connect_sides();
    memcpy(run.offer, run.taps[NODE][0]->out, sizeof run.offer);
    run.numbers[run.number_count++] = read32(run.offer + OFFER_NUMBER);
    // A node's channel ends without a client.
    deliver(PUBLIC_SOCKET, &(datagram){.count = 1}, loopback(1, 1));
    turn(run.loop);
    carry();

    for (int i = 0; i < MAX_STEPS && input.count > 0; i++) take_step();

    cuv_packet_port_close(port);
    for (int side = 0; side < SIDES; side++)
        if (run.channels[side]) cuv_channel_abort(run.channels[side]);
    for (int i = 0; i < STREAMS; i++)
        if (run.streams[i]) cuv_stream_abort(run.streams[i]);
    cuv_packet_close_encrypted_port(run.loop);
    end_loop(run.loop);
    for (int i = 0; i < SIDES * TAPS; i++) free(run.rests[i % SIDES][i / SIDES].out);
    CHECK(!run.channels[NODE] && !run.channels[AGENT]);
    return 0;
}
