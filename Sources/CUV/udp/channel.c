// SPDX-License-Identifier: MIT
// The clients of a channel, and the choice of a transport for each of their packets. Loop thread only.
#include "cuv_channel.h"

#include <string.h>

#include "core/stream_core.h"
#include "cw_big_endian.h"
#include "packet_end.h"
#include "sealed.h"

enum {
    HEAD = 10,                // record header: length (2), client number (4), sequence number or kind (4)
    MAX_PACKET = 65507,       // bytes of the largest packet
    SMALL = 300,              // packets up to this size are sent on two lanes
    BATCH = 16 * 1024,        // records are written at the end of the loop iteration, or when they fill this
    UNSENT = 16 * 1024,       // unsent bytes that the kernel keeps for a lane; the rest waits in our queue
    MAX_QUEUED = 1 << 20,     // bytes in the queue of a lane, for all its clients
    MAX_CLIENTS = 65536,      // clients that an agent accepts on one channel
    LOST_MS = 5000,           // a lane that gets no TCP acknowledgement or no receipt for so long is replaced
    RECEIPT_MS = 500,         // a packet gets a receipt if its receiver has sent nothing on that lane for so long
    DUE_MS = 2 * RECEIPT_MS,  // a sender expects a receipt after this time; the margin allows for cached loop clocks
    PROBE_IDLE_S = 25,        // keep-alive probes preserve the NAT mapping of an idle lane
    OPEN = 1,                 // kinds of messages
    ACCEPT = 2,
    END = 3,
    RECEIPT = 4,
    LANES_LOST = 5,
};

// The highest bit of a client's number marks a control message about the client.
static const uint32_t MESSAGE = 1u << 31;

// A connection for records: a lane, or the stream in the tunnel.
typedef struct lane {
    cuv_channel *channel;
    cuv_stream *stream;       // NULL if the lane is not open
    cuv_buf *batch;           // NULL: nothing waits for the end of the iteration
    uint32_t written;         // bytes of all records so far; wraps around
    uint64_t written_ms;      // when we last sent anything
    enum { RECEIVED, SENT, RECEIPT_DUE } state;   // what has happened since the lane last delivered bytes
    uint64_t state_ms;        // when that state began
} lane;

// An upper bound for the bytes of one client that are still in its lane's queue. They are counted in an older and a
// newer group; a group is cleared once the lane has sent its last byte.
typedef struct client_queue_usage {
    uint32_t older, newer;
    uint32_t older_until, newer_until;   // values of lane.written after those bytes
} client_queue_usage;

// The queue accounting and duplicate detection of a client. It is allocated only if its packets use TCP.
typedef struct client_tcp_state {
    client_queue_usage share;
    uint32_t sequence;        // the sequence number of the last packet that was sent twice
    uint32_t newest;          // the highest sequence number received
    uint64_t seen;            // which of the 64 packets up to `newest` have arrived
} client_tcp_state;

typedef struct channel_client {
    packet_pipe_end end;
    cuv_sealed_client sealed;
    cuv_channel *channel;
    cuv_link all;
    cuv_channel_client record;
    client_tcp_state *use;      // NULL until it is needed
    uint16_t turn;              // selects the client's lanes
    bool is_accepted, is_joined;
} channel_client;

// UDP over TCP suffers from head-of-line blocking: everything on a connection waits for one lost segment. So a packet
// goes as a sealed datagram if those reach the peer. Otherwise the clients are spread over the lanes, or use the stream
// in the tunnel if there is no lane. A small packet is sent on two lanes with a sequence number, and the receiver keeps
// the first copy. Each client may queue only a few packets; further ones are dropped, as on a real network. Control
// messages (OPEN, ACCEPT, END) always use the tunnel, so they arrive in order.
struct cuv_channel {
    cuv_loop *loop;
    const cuv_channel_events *events;
    void *ctx;
    cuv_sealed_session *sealed;  // NULL until the agent has the offer
    cuv_address address;
    bool is_node, is_over;
    uint16_t turn;
    cuv_link clients;
    uint32_t client_count, lane_count;
    uint64_t read_ms;         // when the tunnel or a lane last delivered bytes
    lane tunnel;
    lane lanes[CUV_CHANNEL_LANES];
    lane *open[CUV_CHANNEL_LANES];   // the first `lane_count` of them
    cuv_hook flush;
    cuv_hook finish;          // ends a channel without clients, and frees one that has ended
};

// Sending.

static void flush_lane(lane *transport) {
    cuv_buf *batch = transport->batch;
    transport->batch = NULL;
    if (batch && cuv_stream_write(transport->stream, batch->bytes, batch->end, false) < 0)
        cuv_stream_abort(transport->stream);
    cuv_buf_give(transport->channel->loop, batch);
}

static void append_record(lane *transport, uint32_t number, uint32_t word, const uint8_t *bytes, size_t count) {
    cuv_channel *channel = transport->channel;
    size_t whole = HEAD + count;
    if (transport->batch && transport->batch->capacity - transport->batch->end < whole) flush_lane(transport);
    if (!transport->batch) transport->batch = cuv_buf_take(channel->loop, whole > BATCH ? whole : BATCH);
    if (!transport->batch) return cuv_stream_abort(transport->stream);

    uint8_t *out = transport->batch->bytes + transport->batch->end;
    write16(out, (uint16_t)count);
    write32(out + 2, number);
    write32(out + 6, word);
    if (count > 0) memcpy(out + HEAD, bytes, count);

    transport->batch->end += (uint32_t)whole;
    transport->written += (uint32_t)whole;
    cuv_loop_flush(channel->loop, &channel->flush);
}

static void send_control_message(cuv_channel *channel, uint32_t number, uint32_t kind) {
    if (!channel->is_over) append_record(&channel->tunnel, number | MESSAGE, kind, NULL, 0);
}

// Bypasses the batch, because only packets get receipts.
static void send_receipt(lane *transport) {
    uint8_t record[HEAD] = {0};
    write32(record + 2, MESSAGE);
    write32(record + 6, RECEIPT);
    transport->written_ms = cuv_loop_now_ms(transport->channel->loop);
    if (cuv_stream_write(transport->stream, record, HEAD, false) < 0) cuv_stream_abort(transport->stream);
}

// An ingress acknowledges a lane's bytes even if the node that relays them hangs. So the other side sends receipts,
// unless its own packets show that the lane works. Call it before packets are sent. Returns false if the lane is lost.
static bool check_receipts(lane *transport) {
    uint64_t now = cuv_loop_now_ms(transport->channel->loop);
    transport->written_ms = now;
    uint64_t elapsed = now - transport->state_ms;
    if (transport->state == RECEIPT_DUE) return elapsed < LOST_MS - DUE_MS;
    if (transport->state == SENT && elapsed < DUE_MS) return true;

    transport->state = transport->state == RECEIVED ? SENT : RECEIPT_DUE;
    transport->state_ms = now;
    return true;
}

static void abort_lanes(cuv_channel *channel) {
    for (uint32_t i = 0; i < channel->lane_count; i++) cuv_stream_abort(channel->open[i]->stream);
}

static void on_flush(cuv_hook *hook) {
    cuv_channel *channel = CUV_CONTAINER(hook, cuv_channel, flush);
    bool is_lane_lost = false;
    for (uint32_t i = 0; i < channel->lane_count; i++)
        if (channel->open[i]->batch && !check_receipts(channel->open[i])) is_lane_lost = true;

    // The hung node may relay the other lanes too. It forwards no reset, so the other side needs a message.
    if (is_lane_lost) {
        abort_lanes(channel);
        send_control_message(channel, 0, LANES_LOST);
    }

    flush_lane(&channel->tunnel);
    for (uint32_t i = 0; i < channel->lane_count; i++) flush_lane(channel->open[i]);
}

// Returns false when out of memory.
static bool ensure_tcp_state(channel_client *client) {
    if (!client->use) client->use = cuv_object_take(client->channel->loop, sizeof *client->use);
    return client->use != NULL;
}

// Returns whether the client may add a packet to the lane's queue, and counts the packet if so. A client's first
// PACKET_BURST bytes are exempt: they were buffered while its session opened, and arrive all at once.
static bool reserve_queue_room(const lane *transport, channel_client *client, size_t count) {
    client_queue_usage *own = &client->use->share;
    size_t queued = cuv_stream_queued(transport->stream);
    uint32_t waiting = (uint32_t)queued + (transport->batch ? transport->batch->end : 0);
    if (queued == 0 || transport->written - own->newer_until >= waiting)
        *own = (client_queue_usage){.older_until = transport->written};
    else if (transport->written - own->older_until >= waiting)
        *own = (client_queue_usage){
            .older = own->newer, .older_until = own->newer_until, .newer_until = own->newer_until};

    uint32_t sum = own->older + own->newer;
    if (queued > MAX_QUEUED) return false;
    if (client->record.sent <= PACKET_BURST) return true;
    if (sum > 0 && sum + count > PACKET_QUEUE) return false;

    own->newer += (uint32_t)(HEAD + count);
    own->newer_until = transport->written + (uint32_t)(HEAD + count);
    return true;
}

static void send_packet(packet_pipe_end *end, const uint8_t *bytes, size_t count) {
    channel_client *client = (channel_client *)end;
    cuv_channel *channel = client->channel;
    uint32_t number = client->sealed.number;
    uint32_t lanes = channel->lane_count;
    if (count > MAX_PACKET) return cuv_udp_drop(CUV_DROP_SYSTEM, 1);

    client->record.sent += count;
    client->record.sent_ms = cuv_loop_now_ms(channel->loop);
    client->record.awaits_answer = false;
    if (cuv_sealed_send(channel->sealed, &client->sealed, bytes, count)) return;
    if (!ensure_tcp_state(client)) return cuv_udp_drop(CUV_DROP_SYSTEM, 1);

    lane *first = lanes > 0 ? channel->open[client->turn % lanes] : &channel->tunnel;
    uint32_t step = lanes > 1 && count <= SMALL ? 1 + client->turn / lanes % (lanes - 1) : 0;
    lane *second = step > 0 ? channel->open[(client->turn + step) % lanes] : NULL;
    if (second && cuv_stream_queued(second->stream) > 0) second = NULL;
    if (!reserve_queue_room(first, client, count)) first = NULL;

    if (!first && !second) return cuv_udp_drop(CUV_DROP_QUEUE, 1);
    if (!first || !second) return append_record(first ? first : second, number, 0, bytes, count);

    if (++client->use->sequence == 0) client->use->sequence = 1;
    uint32_t sequence = client->use->sequence;
    append_record(first, number, sequence, bytes, count);
    append_record(second, number, sequence, bytes, count);
}

// Clients.

static void remove_client(channel_client *client, int error) {
    cuv_channel *channel = client->channel;
    cuv_sealed_remove_client(&client->sealed);
    cuv_link_remove(&client->all);
    CUV_ASSERT(channel->client_count > 0);
    channel->client_count--;
    packet_unlink(&client->end, error);
    if (client->is_joined) channel->events->on_client_end(channel->ctx, &client->record, error);
    if (client->use) cuv_object_give(channel->loop, client->use, sizeof *client->use);
    cuv_object_give(channel->loop, client, sizeof *client);
    if (channel->is_node && channel->client_count == 0) cuv_loop_soon(channel->loop, &channel->finish);
}

static void close_client(packet_pipe_end *end, int error) {
    channel_client *client = (channel_client *)end;
    send_control_message(client->channel, client->sealed.number, END);
    remove_client(client, error);
}

static void update_client_address(packet_pipe_end *end, const cuv_address *to) {
    ((channel_client *)end)->record.address = *to;
}

static const packet_pipe_end_ops client_ops = {
    .send = send_packet, .close = close_client, .moved = update_client_address};

// Returns the stream of a new client, or NULL if the number is in use or when out of memory.
static cuv_stream *add_client(cuv_channel *channel, uint32_t number) {
    channel_client *client = cuv_object_take(channel->loop, sizeof *client);
    if (!client) return NULL;

    *client = (channel_client){.end.ops = &client_ops, .channel = channel, .turn = channel->turn++};
    if (!cuv_sealed_add_client(channel->sealed, &client->sealed, number)) {
        cuv_object_give(channel->loop, client, sizeof *client);
        return NULL;
    }

    cuv_list_add(&channel->clients, &client->all);
    channel->client_count++;
    cuv_stream *stream = packet_stream_new(channel->loop, &client->end);
    if (!stream) remove_client(client, CUV_E_NO_MEMORY);
    return stream;
}

static channel_client *client_of(const cuv_stream *stream) {
    packet_pipe_end *end = packet_stream_other_end(stream);
    return end && end->ops == &client_ops ? (channel_client *)end : NULL;
}

cuv_stream *cuv_channel_open_client(
    cuv_channel *channel, cuv_span first, const cuv_owner *owner, void *ctx, int *error) {
    *error = channel->is_over ? CUV_E_CLOSED : CUV_E_LIMIT;
    if (channel->is_over || cuv_stream_queued(channel->tunnel.stream) > MAX_QUEUED) return NULL;
    cuv_stream *stream = add_client(channel, 0);
    *error = stream ? 0 : CUV_E_NO_MEMORY;
    if (!stream) return NULL;
    cuv_stream_set_owner(stream, owner, ctx);
    append_record(&channel->tunnel, client_of(stream)->sealed.number | MESSAGE, OPEN, first.bytes, first.count);
    return stream;
}

bool cuv_channel_splice_client(cuv_stream *stream, cuv_stream *other, const cuv_address *address, void *attachment) {
    channel_client *client = client_of(stream);
    if (!client || !packet_stream_other_end(other)) return false;

    if (!client->channel->is_node) send_control_message(client->channel, client->sealed.number, ACCEPT);
    client->is_accepted = true;
    client->is_joined = true;

    client->record.address = *address;
    client->record.attachment = attachment;
    client->record.sent_ms = cuv_loop_now_ms(stream->loop);
    client->record.since_ms = client->record.sent_ms;

    packet_streams_splice(stream, other);
    return true;
}

void cuv_channel_abort_clients(
    cuv_channel *channel, bool (*is_unwanted)(void *ctx, const cuv_channel_client *client), void *ctx) {
    for (cuv_link *at = channel->clients.next, *next; at != &channel->clients; at = next) {
        channel_client *client = CUV_CONTAINER(at, channel_client, all);
        next = at->next;
        if (client->is_joined && is_unwanted(ctx, &client->record))
            close_client(&client->end, CUV_E_ABORTED);
    }
}

// Closing.

// Detaches the lane's stream and closes it. The channel gets no more callbacks from it.
static void detach_and_close(lane *transport, int error) {
    if (error == 0) flush_lane(transport);
    cuv_buf_give(transport->channel->loop, transport->batch);
    transport->batch = NULL;
    cuv_stream_take_over(transport->stream, NULL, NULL, NULL, NULL);
    if (!cuv_stream_is_closing(transport->stream)) (error < 0 ? cuv_stream_abort : cuv_stream_close)(transport->stream);
    transport->stream = NULL;
}

static void close_lane(lane *transport, int error) {
    CUV_ASSERT(transport->channel->lane_count > 0);
    cuv_channel *channel = transport->channel;
    uint32_t index = 0;
    while (channel->open[index] != transport) index++;
    channel->open[index] = channel->open[--channel->lane_count];
    detach_and_close(transport, error);
}

void cuv_channel_close_lanes(cuv_channel *channel) {
    while (channel->lane_count > 0) close_lane(channel->open[0], 0);
}

static void end_channel(cuv_channel *channel, int error) {
    if (channel->is_over) return;
    channel->is_over = true;
    cuv_channel_close_lanes(channel);
    detach_and_close(&channel->tunnel, error);
    while (!cuv_list_is_empty(&channel->clients)) {
        channel_client *client = CUV_CONTAINER(channel->clients.next, channel_client, all);
        remove_client(client, error == 0 && !client->is_accepted ? CUV_E_REFUSED : error);
    }
    cuv_loop_soon(channel->loop, &channel->finish);
}

void cuv_channel_abort(cuv_channel *channel) { end_channel(channel, CUV_E_ABORTED); }

static void close_if_unused(cuv_hook *hook) {
    cuv_channel *channel = CUV_CONTAINER(hook, cuv_channel, finish);
    if (channel->client_count > 0) return;
    end_channel(channel, 0);
    cuv_hook_cancel(&channel->finish);
    cuv_hook_cancel(&channel->flush);
    if (channel->sealed) cuv_sealed_free(channel->sealed);
    channel->events->on_closed(channel->ctx);
    cuv_object_give(channel->loop, channel, sizeof *channel);
}

static void handle_lane_end(lane *transport, int error) {
    cuv_channel *channel = transport->channel;
    if (transport == &channel->tunnel) return end_channel(channel, error);
    close_lane(transport, error);
    channel->events->on_path_change(channel->ctx);
}

// Receiving.

static void deliver_packet(channel_client *client, const uint8_t *bytes, size_t count) {
    client->record.received += count;
    client->record.awaits_answer = true;
    packet_forward(&client->end, bytes, count);
}

static void on_datagram(void *ctx, cuv_sealed_client *client, const uint8_t *bytes, size_t count) {
    (void)ctx;
    if (client) deliver_packet(CUV_CONTAINER(client, channel_client, sealed), bytes, count);
}

static void on_reachability_change(void *ctx) {
    cuv_channel *channel = ctx;
    channel->events->on_path_change(channel->ctx);
}

static const cuv_sealed_events sealed_events = {
    .on_packet = on_datagram, .on_path_change = on_reachability_change, .probes_early = true};

// Whether this is the first copy of the packet. Packets with sequence number 0 are sent only once.
static bool passes_duplicate_filter(channel_client *client, uint32_t sequence) {
    if (sequence == 0) return true;
    if (!ensure_tcp_state(client)) return false;

    client_tcp_state *use = client->use;
    uint32_t behind = use->newest - sequence;
    uint32_t ahead = sequence - use->newest;
    if (behind > INT32_MAX) {
        use->seen = ahead < 64 ? use->seen << ahead : 0;
        use->newest = sequence;
        behind = 0;
    }

    if (behind >= 64 || use->seen >> behind & 1) return false;
    use->seen |= 1ull << behind;
    return true;
}

// Unknown kinds are skipped, and so are messages about clients that have ended on this side.
static void handle_control_message(
    cuv_channel *channel, channel_client *client, uint32_t number, uint32_t kind, cuv_span first) {
    if (kind == OPEN && !client && !channel->is_node) {
        cuv_stream *stream = number != 0 && channel->client_count < MAX_CLIENTS ? add_client(channel, number) : NULL;
        if (!stream) return send_control_message(channel, number, END);
        if (first.count > 0) packet_forward(&client_of(stream)->end, first.bytes, first.count);
        channel->events->on_client(channel->ctx, stream);
    } else if (kind == ACCEPT && client && channel->is_node && !client->is_accepted) {
        client->is_accepted = true;
        cuv_stream *stream = packet_stream_of(client->end.other);
        if (stream) cuv_stream_opened(stream);
    } else if (kind == END && client) {
        remove_client(client, client->is_accepted ? 0 : CUV_E_REFUSED);
    } else if (kind == LANES_LOST) {
        abort_lanes(channel);
    }
}

static void handle_record(lane *transport, const uint8_t *record) {
    cuv_channel *channel = transport->channel;
    uint32_t number = read32(record + 2);
    uint32_t word = read32(record + 6);
    cuv_sealed_client *found = cuv_sealed_find_client(channel->sealed, number & ~MESSAGE);
    channel_client *client = found ? CUV_CONTAINER(found, channel_client, sealed) : NULL;
    cuv_span packet = {record + HEAD, read16(record)};
    if (packet.count > MAX_PACKET) return cuv_udp_drop(CUV_DROP_INVALID, 1);

    if (number & MESSAGE) {
        if (transport == &channel->tunnel) handle_control_message(channel, client, number & ~MESSAGE, word, packet);
        return;
    }

    bool is_lane = transport != &channel->tunnel;
    if (is_lane && channel->read_ms - transport->written_ms >= RECEIPT_MS) send_receipt(transport);
    if (!client) {
        cuv_udp_drop(CUV_DROP_INVALID, 1);
    } else if (passes_duplicate_filter(client, word)) {
        cuv_sealed_record_tcp_fallback(channel->sealed, packet.count);
        deliver_packet(client, packet.bytes, packet.count);
    }
}

static size_t on_read(void *ctx, cuv_stream *stream, const uint8_t *bytes, size_t count) {
    lane *transport = ctx;
    cuv_channel *channel = transport->channel;
    channel->read_ms = cuv_loop_now_ms(channel->loop);
    transport->state = RECEIVED;
    if (!channel->sealed) {
        if (count < CUV_PACKET_OFFER_SIZE) return 0;
        channel->sealed = cuv_sealed_accept_offer(
            channel->loop, bytes, &channel->address, channel->events->permits, &sealed_events, channel);
        if (!channel->sealed) end_channel(channel, CUV_E_PROTOCOL);
        return CUV_PACKET_OFFER_SIZE;
    }

    size_t taken = 0;
    while (transport->stream == stream && count - taken >= HEAD) {
        size_t whole = HEAD + (size_t)read16(bytes + taken);
        if (count - taken < whole) break;
        handle_record(transport, bytes + taken);
        taken += whole;
    }
    return taken;
}

static void on_end(void *ctx, cuv_stream *stream) {
    (void)stream;
    handle_lane_end(ctx, 0);
}

static void on_broken(void *ctx, cuv_stream *stream, int error) {
    (void)stream;
    handle_lane_end(ctx, error);
}

static const cuv_reader reader = {.on_read = on_read, .on_end = on_end, .on_broken = on_broken};
static const cuv_writer writer = {.on_broken = on_broken};
static const cuv_owner owner = {.on_closed = on_broken};

// Opening.

static void attach_stream(cuv_channel *channel, lane *transport, cuv_stream *stream) {
    transport->channel = channel;
    transport->stream = stream;
    transport->state = RECEIVED;
    cuv_stream_take_over(stream, &owner, &writer, &reader, transport);
    cuv_stream_set_kept_limit(stream, HEAD + UINT16_MAX);
    cuv_stream_read_start(stream);
}

cuv_channel *cuv_channel_new(
    cuv_stream *stream, bool is_node, const cuv_address *address, const cuv_channel_events *events, void *ctx) {
    cuv_loop *loop = stream->loop;
    cuv_channel *channel = cuv_object_take(loop, sizeof *channel);
    if (!channel) return NULL;

    *channel = (cuv_channel){
        .loop = loop, .events = events, .ctx = ctx, .address = *address, .is_node = is_node, .flush.run = on_flush,
        .finish.run = close_if_unused};
    cuv_list_init(&channel->clients);

    if (is_node) {
        uint8_t offer[CUV_PACKET_OFFER_SIZE];
        channel->sealed = cuv_sealed_create_offer(loop, address, &sealed_events, channel, offer);
        if (!channel->sealed) {
            cuv_object_give(loop, channel, sizeof *channel);
            return NULL;
        }
        if (cuv_stream_write(stream, offer, sizeof offer, true) < 0) cuv_stream_abort(stream);
        cuv_loop_soon(loop, &channel->finish);
    }

    attach_stream(channel, &channel->tunnel, stream);
    return channel;
}

bool cuv_channel_add_lane(cuv_channel *channel, cuv_stream *stream) {
    if (channel->is_over || !channel->sealed || channel->lane_count == CUV_CHANNEL_LANES) return false;
    lane *transport = channel->lanes;
    while (transport->stream) transport++;
    channel->open[channel->lane_count++] = transport;
    cuv_stream_limit_unsent(stream, (cuv_unsent_limit){.bytes = UNSENT});
    cuv_tcp_set_lost_timeout(stream, LOST_MS);
    cuv_tcp_set_probe_idle(stream, PROBE_IDLE_S);
    attach_stream(channel, transport, stream);
    send_receipt(transport);
    return true;
}

cuv_channel_state cuv_channel_read_state(const cuv_channel *channel) {
    const cuv_sealed_session *sealed = channel->sealed;
    uint64_t datagram_ms = sealed ? cuv_sealed_last_received_ms(sealed) : 0;
    return (cuv_channel_state){
        .heard_ms = datagram_ms > channel->read_ms ? datagram_ms : channel->read_ms,
        .number = sealed ? cuv_sealed_session_id(sealed) : 0, .clients = channel->client_count,
        .lanes = channel->lane_count, .takes_datagrams = sealed && cuv_sealed_is_reachable(sealed),
        .is_open = !channel->is_over};
}
