// SPDX-License-Identifier: MIT
// Implements network.h. A link keeps the order of its packets, so a packet is lost when a later one is acknowledged.
// Time advances in steps of a fiftieth of the round trip, and jumps while nothing is under way.
#include "network.h"

#include <time.h>
#include <uv.h>

#include "core/loop_uv.h"
#include "cubic.h"

enum {
    SEGMENT = 1448,
    HEADERS = 52,
    LOOPBACK_SEGMENT = 65483,
    USUAL_BUFFER = 256 * 1024,   // on loopback
    LARGE_BUFFER = 4 << 20,
    FIRST_UNSENT = 32 * 1024,    // as in net/tcp.h
};

// A queue of fixed-size items.
typedef struct fifo {
    uint8_t *items;
    size_t first, end, capacity;
} fifo;

static void *fifo_push(fifo *f, size_t size) {
    if (f->end == f->capacity) {
        if (f->first > 0) memmove(f->items, f->items + f->first * size, (f->end - f->first) * size);
        f->end -= f->first;
        f->first = 0;
        f->capacity = f->capacity > 2 * f->end ? f->capacity : 2 * f->end + 16;
        uint8_t *items = realloc(f->items, f->capacity * size);
        CHECK(items);
        f->items = items;
    }
    return f->items + f->end++ * size;
}

#define PUSH(f, type) (*(type *)fifo_push(&(f), sizeof(type)))
#define AT(f, type, index) (((type *)(void *)(f).items)[(f).first + (index)])
#define COUNT(f) ((f).end - (f).first)

typedef struct piece {
    uint8_t *bytes;
    size_t count, taken;
} piece;

typedef struct segment {
    uint64_t end;   // position after its last byte
    uint32_t count;
    bool has_arrived;
} segment;

typedef struct packet {
    struct end *sender;   // of the data, also in its acknowledgement
    uint64_t due, sent_at, number;
    size_t segment;
    bool is_ack;
} packet;

typedef struct direction {
    fifo packets;
    uint64_t free_at;   // when the line has sent all packets
} direction;

struct network_link {
    link_shape shape;
    direction directions[2];
};

// An end of a connection, with the bytes that it sends. Its FIN counts as one more byte.
typedef struct end {
    cuv_stream base;
    struct end *peer;
    network_link *link;
    int side;
    cuv_link all;    // in `far_ends`
    cuv_link awake;  // in `awake`
    fifo pieces;
    uint64_t written, accepted, sent, acked, arrived, read;
    uint64_t silent_until;
    uint32_t unsent_limit, receive_buffer;
    bool has_fin, is_over, has_own_limit, spreads;

    fifo segments, flight, lost;
    size_t next_to_arrive;
    cubic cubic;
    uint64_t numbers, recovery_until, delivered, retransmitted, retries;
    uint64_t smoothed, variance, shortest;
    uint64_t sent_at, acked_at, timer_at, paced_until, limited_at, used_window;
    uint64_t round_until, round_began, round_shortest, round_samples, round_flight, last_round_flight, train_at;
} end;

static cuv_loop *loop;
static uint64_t now = 1000 * SECOND, random_state, step = MS;
static network_link *links[4];
static size_t link_count;
static cuv_link far_ends = {&far_ends, &far_ends}, awake = {&awake, &awake};

static uint64_t next_random(void) {
    random_state = random_state * 6364136223846793005ULL + 1442695040888963407ULL;
    return random_state >> 33;
}

// These two replace the functions of the C library, also for libuv.
int clock_gettime(clockid_t clock, struct timespec *time) {
    (void)clock;
    *time = (struct timespec){(time_t)(now / SECOND), (long)(now % SECOND)};
    return 0;
}

int getentropy(void *out, size_t count) {
    for (size_t i = 0; i < count; i++) ((uint8_t *)out)[i] = (uint8_t)next_random();
    return 0;
}

static uint64_t larger(uint64_t one, uint64_t other) { return one > other ? one : other; }
static end *end_of(const cuv_stream *stream) { return (end *)stream; }

// Links.

static void transmit(end *from, packet p, uint32_t count) {
    const link_shape *shape = &from->link->shape;
    direction *way = &from->link->directions[from->side];
    uint64_t start = larger(way->free_at, now - shape->burst_bytes * 8000ULL / shape->mbit);
    bool is_full = start > now + shape->queue_us * 1000ULL;
    if (now < from->silent_until || (!p.is_ack && (is_full || next_random() % 100 < shape->loss_percent))) return;

    // A packet waits half a step for its turn.
    way->free_at = start + (count + HEADERS) * 8000ULL / shape->mbit;
    p.due = larger(way->free_at, now) + shape->round_trip_us * 500ULL - step / 2;
    PUSH(way->packets, packet) = p;
}

// The sender.

static uint64_t timeout_of(const end *e) { return e->smoothed + larger(4 * e->variance, 200 * MS); }

// The first timeout is a tail loss probe.
static void restart_timer(end *e) {
    uint64_t probe = 2 * e->smoothed + (COUNT(e->flight) == 1 ? 200 * MS : 2 * MS);
    uint64_t wait = e->retries == 0 ? probe : timeout_of(e) << cuv_smaller((e->retries - 1) / 2, 6);
    e->timer_at = COUNT(e->flight) > 0 ? now + wait : 0;
}

static void send_segment(end *e, size_t index) {
    packet p = {.sender = e, .sent_at = now, .number = ++e->numbers, .segment = index};
    PUSH(e->flight, packet) = p;
    transmit(e, p, AT(e->segments, segment, index).count);
    e->sent_at = now;
    e->round_flight = larger(e->round_flight, COUNT(e->flight));
    e->used_window = larger(e->used_window, COUNT(e->flight));
    if (e->retries == 0) restart_timer(e);

    uint64_t percent = e->cubic.window < e->cubic.threshold / 2 ? 200 : 120;
    if (e->spreads) e->paced_until = larger(e->paced_until, now - step) + e->smoothed * 100 / percent / e->cubic.window;
}

static void decay_unused_window(end *e, bool has_data) {
    if (has_data && COUNT(e->flight) == 0 && now - e->sent_at > timeout_of(e)) {
        cubic_decay(&e->cubic, e->cubic.window >> cuv_smaller((now - e->sent_at - 1) / timeout_of(e), 20));
    } else if (has_data && 2 * larger(e->round_flight, e->last_round_flight) <= e->cubic.window) {
        if (now - e->limited_at < timeout_of(e)) return;
        cubic_decay(&e->cubic, (e->cubic.window + e->used_window) / 2);
    } else if (!has_data) {
        return;
    }
    e->limited_at = now;
    e->used_window = 0;
}

static uint64_t sent_of(const end *e) { return e->link ? e->sent : e->read + e->peer->receive_buffer; }

// The system wakes a blocked writer when half of its buffer is free.
static void accept_bytes(end *e) {
    if (!e->has_own_limit && e->accepted > 4ULL * CUV_MAX_UNSENT) e->unsent_limit = CUV_MAX_UNSENT;
    uint64_t left = sent_of(e);
    if (e->accepted <= left + e->unsent_limit / 2) e->accepted = cuv_smaller(e->written, left + e->unsent_limit);
    if (!e->link) e->sent = e->acked = e->arrived = e->accepted;
}

static void send_packets(end *e) {
    accept_bytes(e);
    if (e->link) decay_unused_window(e, e->sent < e->accepted);
    while (e->link && COUNT(e->flight) < e->cubic.window && e->paced_until <= now) {
        if (COUNT(e->lost) > 0) {
            e->retransmitted += 1;
            send_segment(e, AT(e->lost, size_t, 0));
            e->lost.first += 1;
            continue;
        }
        if (e->sent == e->accepted || e->sent - e->read >= 4ULL * LARGE_BUFFER) break;

        uint32_t count = (uint32_t)cuv_smaller(e->accepted - e->sent, SEGMENT);
        e->sent += count;
        PUSH(e->segments, segment) = (segment){.end = e->sent, .count = count};
        send_segment(e, COUNT(e->segments) - 1);
        accept_bytes(e);
    }
}

static void wake(end *e) { cuv_list_add(&awake, &e->awake); }

// HyStart ends slow start when the round trip grows, or when the acknowledgements of a window fill half of it.
static void count_round(end *e, const packet *ack) {
    if (ack->number > e->round_until) {
        e->round_until = e->numbers;
        e->round_began = e->train_at = now;
        e->round_shortest = UINT64_MAX;
        e->round_samples = 0;
        e->last_round_flight = e->round_flight;
        e->round_flight = 0;
    }
    if (e->cubic.window >= e->cubic.threshold || e->cubic.window < 16) return;

    if (now - e->train_at <= 2 * MS + step) e->train_at = now;
    e->round_shortest = cuv_smaller(e->round_shortest, now - ack->sent_at);
    bool is_delayed = e->round_shortest > e->shortest + cuv_smaller(larger(e->shortest / 8, 4 * MS), 16 * MS);
    bool is_full = e->train_at - e->round_began > e->shortest / (e->spreads ? 1 : 2) + MS;
    if (is_full || (++e->round_samples > 8 && is_delayed)) e->cubic.threshold = e->cubic.window;
}

static void declare_lost(end *e, uint64_t before_number) {
    for (; COUNT(e->flight) > 0 && AT(e->flight, packet, 0).number < before_number; e->flight.first++) {
        const packet *p = &AT(e->flight, packet, 0);
        PUSH(e->lost, size_t) = p->segment;
        if (p->number <= e->recovery_until) continue;
        cubic_back_off(&e->cubic);
        e->recovery_until = e->numbers;
    }
}

static void handle_ack(end *e, const packet *ack) {
    uint64_t sample = now - ack->sent_at;
    e->variance += ((sample > e->smoothed ? sample - e->smoothed : e->smoothed - sample) / 32) - e->variance / 32;
    e->smoothed += sample / 8 - e->smoothed / 8;
    e->shortest = cuv_smaller(e->shortest, sample);
    e->delivered += 1;
    e->acked = larger(e->acked, ack->segment);
    e->acked_at = now;
    e->retries = 0;

    declare_lost(e, ack->number);
    if (COUNT(e->flight) > 0 && AT(e->flight, packet, 0).number == ack->number) e->flight.first += 1;
    count_round(e, ack);
    uint64_t flight = larger(e->round_flight, e->last_round_flight);
    bool is_limited = e->cubic.window < e->cubic.threshold ? e->cubic.window < 2 * flight
                                                           : flight + 1 >= e->cubic.window || e->sent < e->accepted;
    if (is_limited && ack->number > e->recovery_until) cubic_grow(&e->cubic, now, e->shortest);
    restart_timer(e);
    send_packets(e);
    wake(e);
}

static void handle_timeout(end *e) {
    e->retries += 1;
    if (e->retries == 1) {
        send_segment(e, AT(e->flight, packet, COUNT(e->flight) - 1).segment);
    } else {
        declare_lost(e, UINT64_MAX);
        e->cubic.window = 1;
        send_packets(e);
    }
    restart_timer(e);
}

// The receiver.

// In an acknowledgement, `segment` is the position up to which everything has arrived.
static void handle_data(end *e, packet p) {
    AT(e->segments, segment, p.segment).has_arrived = true;
    while (e->next_to_arrive < COUNT(e->segments) && AT(e->segments, segment, e->next_to_arrive).has_arrived)
        e->arrived = AT(e->segments, segment, e->next_to_arrive++).end;
    p.is_ack = true;
    p.segment = e->arrived;
    transmit(e->peer, p, 0);
    wake(e);
}

static void deliver(end *e) {
    cuv_stream *to = &e->peer->base;
    while (e->read < e->arrived && !e->peer->is_over && (to->flags & CUV_S_FLOWING)) {
        if (COUNT(e->pieces) == 0) {
            e->read += 1;
            return cuv_stream_deliver_end(to);
        }

        piece p = AT(e->pieces, piece, 0);
        size_t count = cuv_smaller(cuv_smaller(p.count - p.taken, e->arrived - e->read), CUV_SCRATCH);
        e->read += count;
        if (p.taken + count == p.count) e->pieces.first += 1;
        else AT(e->pieces, piece, 0).taken += count;
        CHECK(cuv_stream_deliver(to, p.bytes + p.taken, count) == 0);
        if (p.taken + count == p.count) free(p.bytes);
    }
}

static size_t queued_of(const end *e) { return e->written - e->has_fin - cuv_smaller(e->accepted, e->written - e->has_fin); }

static void serve(end *e) {
    uint64_t before = e->accepted;
    deliver(e);
    send_packets(e);
    if (!e->link && e->accepted != before) wake(e);
    if (!e->is_over) cuv_stream_set_queued(&e->base, queued_of(e));
}

// The operations of a stream.

static int write_spans(cuv_stream *stream, const cuv_span *spans, int count, bool more) {
    (void)more;
    end *e = end_of(stream);
    piece p = {.bytes = malloc(cuv_spans_total(spans, count) + 1)};
    CHECK(p.bytes);
    for (int i = 0; i < count; p.count += spans[i++].count)
        if (spans[i].count > 0) memcpy(p.bytes + p.count, spans[i].bytes, spans[i].count);
    PUSH(e->pieces, piece) = p;

    e->written += p.count;
    if (stream->queued == 0) e->accepted = larger(e->accepted, cuv_smaller(e->written, sent_of(e) + e->unsent_limit));
    send_packets(e);
    stream->queued = queued_of(e);
    wake(e);
    return 0;
}

static int shut(cuv_stream *stream) {
    end *e = end_of(stream);
    e->written += !e->has_fin;
    e->has_fin = true;
    wake(e);
    return 0;
}

static void finish(end *e, int status) {
    if (!e->is_over) cuv_stream_finish_soon(&e->base, status);
    e->is_over = true;
}

static void close_gracefully(cuv_stream *stream) {
    shut(stream);
    finish(end_of(stream), 0);
}

static void reset(end *e) {
    if (!e->is_over) cuv_stream_deliver_break(&e->base, CUV_E_RESET);
    finish(e, CUV_E_RESET);
}

static void abort_now(cuv_stream *stream, int error) {
    end *e = end_of(stream);
    finish(e, error);
    if (now >= e->silent_until) reset(e->peer);
    e->silent_until = UINT64_MAX;
    cuv_link_remove(&e->all);
}

static cuv_path_stats read_path(const cuv_stream *stream) {
    const end *e = end_of(stream);
    if (!e->link) return (cuv_path_stats){1ULL << 32, LOOPBACK_SEGMENT, 10, 30, .is_known = true};
    return (cuv_path_stats){
        .rate = e->cubic.window * SEGMENT * SECOND / e->smoothed, .segment = SEGMENT,
        .shortest_us = (uint32_t)(e->shortest / 1000), .round_trip_us = (uint32_t)(e->smoothed / 1000),
        .retransmitted = (uint32_t)e->retransmitted, .is_saturated = e->sent < e->accepted && COUNT(e->flight) > 0,
        .is_known = true};
}

static cuv_delivery read_delivery(const cuv_stream *stream) {
    const end *e = end_of(stream);
    return (cuv_delivery){
        .acknowledged = e->acked + e->delivered, .unacknowledged = e->accepted - e->acked,
        .ack_ms = (uint32_t)((now - e->acked_at) / MS), .retries = e->retries > 1 ? (uint32_t)e->retries - 1 : 0,
        .is_pending = e->acked < e->accepted, .awaits_ack = COUNT(e->flight) > 0};
}

static void limit_unsent(cuv_stream *stream, cuv_unsent_limit limit) {
    end *e = end_of(stream);
    e->unsent_limit = limit.bytes;
    e->has_own_limit = true;
    e->spreads |= limit.spreads;
}

static void read_start(cuv_stream *stream) { wake(end_of(stream)->peer); }
static void keep(cuv_stream *stream) { (void)stream; }

static const cuv_stream_ops ops = {
    .name = "simulated", .read_start = read_start, .write = write_spans, .shut = shut, .close = close_gracefully,
    .abort = abort_now, .release = keep, .path = read_path, .delivery = read_delivery, .limit_unsent = limit_unsent};

// The public functions.

cuv_loop *network_start(uint64_t seed) {
    random_state = seed;
    loop = cuv_loop_create(&(int){0});
    CHECK(loop);
    return loop;
}

uint64_t network_now(void) { return now; }

network_link *network_link_new(link_shape shape) {
    network_link *link = calloc(1, sizeof *link);
    CHECK(link && link_count < sizeof links / sizeof links[0]);
    link->shape = shape;
    step = cuv_smaller(step, larger(shape.round_trip_us * 20ULL, MS / 20));
    return links[link_count++] = link;
}

link_shape network_shape(const network_link *link) { return link->shape; }

void network_connect(network_link *link, cuv_stream *ends[2]) {
    end *both = calloc(2, sizeof *both);
    CHECK(both);
    for (int side = 0; side < 2; side++) {
        uint64_t round_trip = link ? link->shape.round_trip_us * 1000ULL : 0;
        both[side] = (end){
            .peer = &both[!side], .link = link, .side = side, .unsent_limit = FIRST_UNSENT,
            .receive_buffer = USUAL_BUFFER, .cubic = {.window = CUBIC_INITIAL_WINDOW, .threshold = UINT64_MAX},
            .smoothed = round_trip, .shortest = round_trip, .sent_at = now, .acked_at = now, .limited_at = now};
        ends[side] = &both[side].base;
        cuv_stream_init(ends[side], loop, &ops, NULL, NULL);
        if (link) cuv_list_add(&far_ends, &both[side].all);
    }
}

void network_enlarge_buffers(cuv_stream *stream) {
    limit_unsent(stream, (cuv_unsent_limit){.bytes = LARGE_BUFFER / 2});
    end_of(stream)->receive_buffer = LARGE_BUFFER;
}

#define EACH_FAR_END(e) \
    for (cuv_link *at = far_ends.next; at != &far_ends && ((e) = CUV_CONTAINER(at, end, all)); at = at->next)

void network_silence(network_link *link, uint64_t until) {
    end *e;
    EACH_FAR_END(e) if (e->link == link) e->silent_until = until;
}

void network_reset(network_link *link) {
    end *e;
    EACH_FAR_END(e) if (e->link == link) reset(e);
}

// Handles what is due, and returns when the next packet or timeout is.
static uint64_t move_packets(void) {
    uint64_t next = UINT64_MAX;
    for (size_t i = 0; i < 2 * link_count; i++) {
        fifo *packets = &links[i / 2]->directions[i % 2].packets;
        while (COUNT(*packets) > 0 && AT(*packets, packet, 0).due <= now) {
            packet p = AT(*packets, packet, 0);
            packets->first += 1;
            if (p.is_ack) handle_ack(p.sender, &p);
            else handle_data(p.sender, p);
        }
    }

    end *e;
    EACH_FAR_END(e) {
        if (e->timer_at && e->timer_at <= now) handle_timeout(e);
        if (e->paced_until <= now && e->paced_until + 2 * step > now) wake(e);
    }

    do {
        while (!cuv_list_is_empty(&awake)) {
            e = CUV_CONTAINER(awake.next, end, awake);
            cuv_link_remove(&e->awake);
            serve(e);
        }
        uv_run(&loop->uv, UV_RUN_NOWAIT);
    } while (!cuv_list_is_empty(&awake));

    EACH_FAR_END(e) {
        if (e->timer_at) next = cuv_smaller(next, e->timer_at);
        if (e->paced_until > now) next = cuv_smaller(next, e->paced_until);
    }
    for (size_t i = 0; i < 2 * link_count; i++) {
        const fifo *packets = &links[i / 2]->directions[i % 2].packets;
        if (COUNT(*packets) > 0) next = cuv_smaller(next, AT(*packets, packet, 0).due);
    }
    return next;
}

bool network_run(uint64_t deadline, bool (*is_done)(void *ctx), void *ctx) {
    for (;;) {
        uint64_t next = cuv_smaller(move_packets(), deadline);
        if (is_done && is_done(ctx)) return true;
        if (now >= deadline) return false;

        int timer_ms = uv_backend_timeout(&loop->uv);
        if (timer_ms >= 0) next = cuv_smaller(next, now + (uint64_t)timer_ms * MS);
        now = larger(now + step, (next + step - 1) / step * step);
        uv_update_time(&loop->uv);
    }
}
