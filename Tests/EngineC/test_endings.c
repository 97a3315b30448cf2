// SPDX-License-Identifier: MIT
// How connections end: each stream with each ending, receiver and kernel, on real sockets and with a moved clock.
// Every byte arrives or the loss is reported, and no timeout fires during progress. The timeouts here are those of the
// manual (docs/reference/limits.md), not the engine's constants.
// Usage: test_endings [WORD...] runs the cells whose names have all of the words, and prints their results.
#include "endings_world.h"

#include <signal.h>
#include <sys/resource.h>
#include <sys/wait.h>

enum { SECOND = 1000, MINUTE = 60 * SECOND, HOUR = 60 * MINUTE, FOREVER = 90 * MINUTE };
// The first size fits into the kernel's buffers. The second exceeds them, a queue and a window together.
// The third exceeds a window, but lets the sender of a session finish.
enum { SMALL = 30000, LARGE = MAX_SIZE, SESSION_LARGE = 400000 };
enum { DESCRIPTORS = 128, WAITING_SLOTS = 15 };

static const char *const route_names[] = {"direct", "yamux", "resumable", "plain-session", "resumable-session"};
static const char *const kind_names[] = {"tcp", "unix", "stdout", "tls", "websocket", "http2"};
static const char *const ending_names[] = {"half-close", "close", "break", "exit", "stop"};
static const char *const pace_names[] = {"fast", "slow", "talking", "paused", "stuck", "gone", "half-closed"};
static const char *const end_names[] = {"no end", "EOF", "reset"};

static char **words;
static int failures;
static uint64_t discarded;

static void on_discard(uint64_t bytes) { discarded += bytes; }

// What is promised.

static bool lacks_resumption(cell c) { return c.route == YAMUX || c.route == PLAIN_SESSION; }

/// How long the receiver may take nothing.
static int allowed_pause_ms(cell c) {
    bool is_at_last_hop = c.route == DIRECT || c.size == SMALL;
    if (c.ending == STOP) return 2 * SECOND;
    if (c.route == DIRECT && c.kind == STDOUT) return FOREVER;
    bool looks_half_closed = c.ending == HALF_CLOSE || (c.ending == CLOSE && is_session(c));
    if (looks_half_closed && !lacks_resumption(c)) return FOREVER;
    if (c.is_service && c.ending == EXIT && c.route == RESUMABLE_SESSION) return HOUR;
    if (c.is_service && c.ending != BREAK && is_at_last_hop) return HOUR;
    bool is_held_by_sender = !is_at_last_hop && !is_session(c);
    if (c.route != DIRECT && (!ends_with_reset(c) || is_held_by_sender)) return 5 * MINUTE;
    return 30 * SECOND;
}

/// When the engine must have given up a receiver that takes nothing.
static int max_pause_ms(cell c) {
    int allowed = allowed_pause_ms(c);
    if (allowed == FOREVER || c.kind == STDOUT) return FOREVER;
    if (c.ending == STOP) return allowed + SECOND;

    // A tunnel checks its streams every 5 minutes, and then the last hop's timeout begins.
    if (c.route != DIRECT) return (c.is_service && c.ending != BREAK ? HOUR : 0) + 16 * MINUTE;
    if (simulated_kernel == GVISOR && allowed < HOUR) return 5 * MINUTE + 20 * SECOND;
    return allowed + allowed / 100 + 5 * SECOND;
}

// A forward does not notice the end of a session whose bytes wait for its client, just as a direct connection.
static bool must_give_up(cell c) { return max_pause_ms(c) < FOREVER && (c.is_service || !is_session(c)); }

/// Whether a timeout may reset the open direction, although all bytes of the other one arrive. Without resumption, that
/// happens after 5 minutes, and nothing reports a client's progress with the last bytes.
static bool may_time_out(cell c) {
    if (lacks_resumption(c)) return c.pace == PAUSED || (c.pace == SLOW && c.size > SMALL && !c.is_service);
    return c.route == RESUMABLE && c.ending == CLOSE;
}

static bool can_see_reset(cell c) { return c.kind != UNIX && c.kind != STDOUT; }

// One cell.

typedef struct result {
    int released_ms;          // when the engine had closed all streams; -1: never
    int finished_ms;          // when the receiver saw the end, or left
    int hidden_progress_ms;   // the longest time in which a slow receiver has read, and the last stream did not show it
} result;

static int first_read_ms(cell c) {
    switch (c.pace) {
    case PAUSED: return allowed_pause_ms(c) - SECOND;
    case STUCK: return max_pause_ms(c);
    case FAST: return 0;
    default: return 3 * SECOND;
    }
}

// Without a count of unacknowledged bytes, progress shows only when the kernel takes more, after several reads.
static int read_interval_ms(cell c) {
    if (c.pace != SLOW && c.pace != TALKING && c.pace != HALF_CLOSED) return 0;
    return simulated_kernel == GVISOR ? 4 * SECOND : c.pace == TALKING ? 8 * SECOND : 24 * SECOND;
}

static void act(world *w) {
    if (w->cell.pace == GONE) {
        reset_socket(w->fd);
        return close_receiver(w);
    }
    if (w->cell.pace == TALKING) talk(w);
    while (w->fd >= 0 && receive(w) && read_interval_ms(w->cell) == 0) continue;

    // Only the kernel still works, in real time.
    bool is_orphaned = w->fd >= 0 && w->open == 0 && w->cell.kind != HTTP2;
    if (is_orphaned) CHECK_EQUAL(poll(&(struct pollfd){.fd = w->fd, .events = POLLIN}, 1, 2 * MINUTE), 1);
}

// Short steps at first, so that timeouts begin on time.
static int step_ms(int now, int idle_ms) {
    if (now < 3 * SECOND) return 250;
    if (now < MINUTE) return 4 * SECOND;
    return idle_ms < MINUTE ? 8 * SECOND : idle_ms < 6 * MINUTE ? 20 * SECOND : MINUTE;
}

static result play(world *w) {
    result r = {.released_ms = -1, .finished_ms = -1};
    int acted_ms = 0, due_ms = first_read_ms(w->cell), progress_ms = 0;
    uint64_t progress = 0;
    for (int now = 0; now < 2 * FOREVER;) {
        if (w->open == 0 && r.released_ms < 0) r.released_ms = now;
        if (w->fd >= 0 && now >= due_ms) {
            act(w);
            acted_ms = now;
            due_ms = now + (read_interval_ms(w->cell) ? read_interval_ms(w->cell) : 250);
        }
        if (w->fd < 0 && r.finished_ms < 0) r.finished_ms = now;
        if (w->fd < 0 && r.released_ms >= 0) break;

        bool is_waiting = w->cell.pace == SLOW && w->last && cuv_stream_queued(w->last) > 0;
        if (!is_waiting || cuv_stream_progress(w->last) != progress) progress_ms = now;
        if (is_waiting) progress = cuv_stream_progress(w->last);
        if (now - progress_ms > r.hidden_progress_ms) r.hidden_progress_ms = now - progress_ms;

        int step = step_ms(now, now - acted_ms);
        if (w->fd >= 0 && now + step > due_ms) step = due_ms - now;
        advance_time(step);
        now += step;
        settle(w, 1);
    }
    return r;
}

/// Returns the promise that was broken, or NULL.
static const char *judge(const world *w, result r) {
    cell c = w->cell;
    bool is_whole = w->received == c.size, is_reported = w->error || discarded > 0 || w->has_discarded;
    if (r.finished_ms < 0) return "the receiver saw no end";
    if (r.released_ms < 0 || r.released_ms > r.finished_ms + 40 * SECOND) return "a stream outlasts its receiver";

    if (c.pace == GONE) {
        // Otherwise the receiver's kernel may have acknowledged everything, and only its user knows what was read.
        bool can_know = c.size > SMALL || (c.is_service && c.kind != TLS && simulated_kernel != GVISOR);
        return can_know && !is_reported ? "the loss is not reported" : NULL;
    }

    if (w->end == SAW_EOF && can_see_reset(c) && (!is_whole || c.ending == BREAK)) return "a part looks complete";
    if (c.pace == STUCK) {
        if (r.released_ms > max_pause_ms(c) && must_give_up(c)) return "a stuck receiver holds a stream";
        if (!is_whole && !is_reported) return "the loss is not reported";
        return !is_whole && discarded == 0 ? "the discarded bytes are not logged" : NULL;
    }

    if (!is_whole) return "bytes are lost";
    if (discarded > 0 || (w->has_timed_out && !may_time_out(c))) return "a timeout has fired during progress";
    if (r.hidden_progress_ms >= 30 * SECOND) return "the stream shows no progress";
    if (ends_with_reset(c)) return NULL;
    if (w->end != SAW_EOF) return "a complete transfer looks broken";
    if (w->has_timed_out) return NULL;
    if (awaits_reply(c) && !w->has_reply) return "the reply is lost";

    // Bytes for a stream that has closed cause a reset, and so does standard input if it outlasts the output.
    return is_reported && c.pace != TALKING && c.kind != STDOUT ? "a complete transfer is reported as failed" : NULL;
}

static bool is_selected(const char *name) {
    for (char **word = words; *word; word++)
        if (!strstr(name, *word)) return false;
    return true;
}

static void run_cell(cell c) {
    char name[128];
    snprintf(
        name, sizeof name, "%s %s %s %s %s %s %s", kernel_names[simulated_kernel], route_names[c.route],
        kind_names[c.kind], c.is_service ? "service" : "client", ending_names[c.ending], pace_names[c.pace],
        c.size == SMALL ? "small" : "large");
    if (!is_selected(name)) return;

    world w;
    loop = cuv_loop_create(&(int){0});
    discarded = 0;
    build(&w, c);
    send_and_end(&w);
    result r = play(&w);

    const char *fault = judge(&w, r);
    failures += fault != NULL;
    if (fault || *words)
        fprintf(
            stderr, "%s: %s, %s at %d s, released at %d s, error %d%s%s%s%s\n", name,
            w.received == c.size ? "whole" : "part", end_names[w.end], r.finished_ms / SECOND, r.released_ms / SECOND,
            w.error, discarded ? ", logged" : "", w.has_discarded ? ", audited" : "", fault ? ": FAIL, " : "",
            fault ? fault : "");
    tear_down(&w, 1);
}

static bool exists(cell c) {
    if (c.is_service && c.kind != TCP && c.kind != UNIX && c.kind != TLS) return false;
    if (c.route != DIRECT && c.kind > STDOUT) return false;
    if (c.kind == HTTP2 && c.ending == EXIT) return false;
    // Large transfers would add 20 s, and end in the same way.
    if (c.pace == HALF_CLOSED) return c.kind == TCP && c.size == SMALL && (c.ending == HALF_CLOSE || c.ending == BREAK);
    if (c.ending != STOP) return true;
    bool is_socket = c.route == DIRECT && c.kind != STDOUT && c.kind != HTTP2;
    return is_socket && (c.pace == FAST || c.pace == PAUSED || c.pace == STUCK);
}

static void run_cells(route route, kind kind) {
    for (int is_service = 0; is_service < 2; is_service++)
        for (ending ending = 0; ending < ENDINGS; ending++)
            for (pace pace = 0; pace < PACES; pace++)
                for (int is_large = 0; is_large < 2; is_large++) {
                    cell c = {route, kind, is_service, ending, pace, is_large ? LARGE : SMALL};
                    if (is_session(c) && is_large) c.size = SESSION_LARGE;
                    if (exists(c)) run_cell(c);
                }
}

// What needs more than one connection, or more than an ending.

static void pass_time(world *worlds, int count, int milliseconds) {
    for (; milliseconds > 0; milliseconds -= SECOND) {
        advance_time(SECOND);
        settle(worlds, count);
    }
}

// The second round needs the slots of the first.
static void paused_services_hold_an_eighth_of_the_descriptors(void) {
    enum { JOBS = WAITING_SLOTS + 5 };
    static world worlds[JOBS];
    for (int round = 0; round < 2; round++) {
        loop = cuv_loop_create(&(int){0});
        for (int i = 0; i < JOBS; i++) build(&worlds[i], (cell){DIRECT, TCP, true, EXIT, PAUSED, LARGE / 4});
        for (int i = 0; i < JOBS; i++) send_and_end(&worlds[i]);
        pass_time(worlds, JOBS, MINUTE);

        int whole = 0;
        for (world *w = worlds; w < worlds + JOBS; w++) {
            while (w->fd >= 0 && receive(w)) continue;
            whole += w->received == w->cell.size;
            CHECK_EQUAL(w->has_timed_out, w->received < w->cell.size);
        }
        CHECK_EQUAL(whole, WAITING_SLOTS);
        tear_down(worlds, JOBS);
    }
}

// A direct client that has left would reset it, too.
static void a_paused_service_that_sends_gets_no_hour(void) {
    world w;
    loop = cuv_loop_create(&(int){0});
    build(&w, (cell){DIRECT, TCP, true, CLOSE, STUCK, LARGE});
    send_and_end(&w);
    talk(&w);
    pass_time(&w, 1, 35 * SECOND);
    CHECK(w.has_timed_out && w.has_discarded);
    tear_down(&w, 1);
}

// The service neither reads nor closes.
static void the_session_of_a_client_that_has_exited_ends(route route) {
    world w;
    loop = cuv_loop_create(&(int){0});
    build(&w, (cell){route, TCP, true, EXIT, STUCK, 100});
    send_and_end(&w);
    pass_time(&w, 1, 59 * SECOND);
    CHECK_EQUAL(w.open, 6);
    pass_time(&w, 1, 25 * SECOND);
    CHECK(w.open == 0 && cuv_relay_left_unread(&w.relays[0]) && cuv_relay_left_unread(&w.relays[2]));

    while (w.fd >= 0 && receive(&w)) continue;
    CHECK(w.received == 100 && w.end == SAW_EOF);
    tear_down(&w, 1);
}

static void count_failure(void *ctx, int error) {
    CHECK_EQUAL(error, CUV_E_RESET);
    *(int *)ctx += 1;
}

// One side is reset while the relay still copies its last bytes. Returns when their receiver was given up, or 0.
static int seconds_for_the_rest(bool is_service, bool is_complete, pace pace) {
    world w = {.cell = {DIRECT, TCP, is_service, EXIT, pace, LARGE}, .input = -1, .relay_count = 1};
    int reports = 0, seconds = 0;
    loop = cuv_loop_create(&(int){0});
    discarded = 0;
    w.last = own(&w, connect_receiver(&w));
    if (is_service) cuv_tcp_watch_peer(w.last, false);
    tap *source = tap_new(loop);
    w.relays[0] = (cuv_relay){.on_failure = count_failure, .ctx = &reports};
    cuv_relay_start(w.relays, is_service ? &source->base : w.last, is_service ? w.last : &source->base);

    tap_feed(source, payload, LARGE, 0);
    if (is_complete) cuv_stream_deliver_end(&source->base);
    cuv_stream_break_writing(&source->base, CUV_E_RESET);
    settle(&w, 1);
    if (pace == TALKING) talk(&w);
    for (; w.last && w.fd >= 0 && seconds < FOREVER / SECOND; seconds += 10) {
        if (pace == SLOW) receive(&w);
        advance_time(10 * SECOND);
        settle(&w, 1);
    }

    while (w.fd >= 0 && receive(&w)) continue;
    bool is_whole = w.received == LARGE;
    CHECK(reports == 1 && (discarded == 0) == is_whole);
    CHECK_EQUAL(w.relays[0].error, is_whole ? CUV_E_RESET : CUV_E_TIMEOUT);
    CHECK_EQUAL(w.relays[0].has_discarded, is_service && !is_whole);
    tear_down(&w, 1);
    return is_whole ? 0 : seconds;
}

static bool is_soon_after(int seconds, int timeout) { return seconds >= timeout && seconds <= timeout + 60; }

static void the_rest_of_a_broken_stream_waits_for_its_receiver(void) {
    CHECK_EQUAL(seconds_for_the_rest(false, true, SLOW), 0);
    CHECK(is_soon_after(seconds_for_the_rest(false, true, STUCK), 30));
    CHECK(is_soon_after(seconds_for_the_rest(true, false, STUCK), 30));
    CHECK(is_soon_after(seconds_for_the_rest(true, true, TALKING), 30));
    CHECK(is_soon_after(seconds_for_the_rest(true, true, STUCK), 3600));
}

// A socket reports its reset only once. If a write has taken that error, the next read looks like a clean end.
static void a_reset_that_a_write_has_taken_is_passed_on(bool is_service) {
    world w = {.cell = {DIRECT, TCP, is_service, BREAK, FAST, 100}, .input = -1, .relay_count = 1};
    int peer;
    loop = cuv_loop_create(&(int){0});
    w.last = own(&w, connect_receiver(&w));
    cuv_stream *source = own(&w, connect_tcp(&w, 0, &peer));
    cuv_relay_start(w.relays, is_service ? source : w.last, is_service ? w.last : source);
    settle(&w, 1);

    CHECK_EQUAL(write(peer, payload, w.cell.size), w.cell.size);
    reset_socket(peer);
    close(peer);
    CHECK_EQUAL(poll(&(struct pollfd){.fd = cuv_tcp_fd(cuv_tcp_of(source))}, 1, MINUTE), 1);
    CHECK_EQUAL(cuv_stream_write(source, payload, 1, false), CUV_E_RESET);
    pass_time(&w, 1, 5 * SECOND);

    while (w.fd >= 0 && receive(&w)) continue;
    CHECK(w.received == w.cell.size && w.end == SAW_RESET);
    CHECK(w.relays[0].error == CUV_E_RESET && !cuv_relay_left_unread(w.relays));
    tear_down(&w, 1);
}

// As a node does for a peer that cannot half-close, when the agent stops.
static void a_relay_aborts_only_behind_the_last_byte(void) {
    world w;
    loop = cuv_loop_create(&(int){0});
    build(&w, (cell){PLAIN_SESSION, TCP, true, HALF_CLOSE, PAUSED, SESSION_LARGE});
    cuv_relay *node = &w.relays[1];
    cuv_relay_abort_after_first(node);
    send_and_end(&w);
    pass_time(&w, 1, 5 * SECOND);
    CHECK(node->first.has_ended && !node->error);

    while (node->second.stream->queued > 0) CHECK(receive(&w));
    pass_time(&w, 1, SECOND);
    CHECK_EQUAL(node->error, CUV_E_ABORTED);
    while (w.fd >= 0 && receive(&w)) continue;
    CHECK(w.received == SESSION_LARGE && w.end == SAW_EOF);
    tear_down(&w, 1);
}

static void check_promises(world *w) {
    const char *fault = judge(w, play(w));
    if (fault) fprintf(stderr, "%s\n", fault);
    CHECK(!fault);
    tear_down(w, 1);
}

static void start(world *w, cell c) {
    loop = cuv_loop_create(&(int){0});
    discarded = 0;
    build(w, c);
}

// In the cells, a receiver half-closes only before the first byte.
static void a_receiver_may_half_close_while_the_last_bytes_wait(ending ending) {
    world w;
    start(&w, (cell){DIRECT, TCP, false, ending, SLOW, SMALL});
    send_and_end(&w);
    CHECK(shutdown(w.fd, SHUT_WR) == 0);
    settle(&w, 1);
    check_promises(&w);
}

// The old carrier has accepted the last bytes, but never delivers them.
static void the_last_bytes_survive_a_lost_carrier(ending ending) {
    world w;
    start(&w, (cell){RESUMABLE, TCP, false, ending, FAST, SMALL});
    cuv_stream_read_stop(w.accepted);
    send_and_end(&w);
    CHECK(w.sender && !receive(&w));

    cuv_stream *carrier = cuv_yamux_open(w.tunnel[0], &stream_owner, &w, &(int){0});
    settle(&w, 1);
    cuv_resume_continue(w.relays[0].second.stream, w.accepted, false);
    cuv_resume_continue(w.sender, carrier, false);
    settle(&w, 1);
    check_promises(&w);
}

// Each pause is shorter than a tunnel's timeout, and the whole response is longer.
static void a_slow_response_follows_a_half_close(route route) {
    enum { PIECES = 4 };
    world w;
    start(&w, (cell){route, TCP, true, HALF_CLOSE, FAST, 100});
    send_and_end(&w);
    for (int i = 0; i < PIECES; i++) {
        pass_time(&w, 1, 4 * MINUTE);
        talk(&w);
    }
    CHECK(w.sender && cuv_stream_bytes_read(w.sender) == PIECES);
    check_promises(&w);
}

// A proxy that has lost its other side closes normally, and perhaps between two frames. One that restarts first sends
// the close code 1001.
static void a_websocket_without_its_end_is_truncated(bool is_going_away) {
    static const uint8_t going_away[] = {0x88, 2, 1001 >> 8, 1001 & 0xff};
    world w;
    start(&w, (cell){DIRECT, WEBSOCKET, false, BREAK, FAST, 100});
    CHECK_EQUAL(cuv_stream_write(w.sender, payload, w.cell.size, false), 0);
    settle(&w, 1);
    if (is_going_away) CHECK_EQUAL(write(w.sockets[0], going_away, sizeof going_away), sizeof going_away);
    CHECK(shutdown(w.sockets[0], SHUT_WR) == 0);
    settle(&w, 1);

    while (w.fd >= 0 && receive(&w)) continue;
    CHECK(w.received == w.cell.size && w.end == SAW_RESET);
    tear_down(&w, 1);
}

// No length reveals that bytes are missing, so only the last frame can.
static void an_http2_response_without_a_length_shows_its_ending(ending ending) {
    // The decoder adds chunk framing, so its bytes differ from the payload.
    static const cuv_reader reader = {.on_read = ignore_bytes, .on_end = on_decoded_end};
    world w = {.cell = {DIRECT, HTTP2, false, ending, FAST, 100}, .input = -1, .omits_length = true};
    loop = cuv_loop_create(&(int){0});
    w.sender = own(&w, connect_receiver(&w));
    cuv_stream_set_reader(w.decoder, &reader, &w);
    send_and_end(&w);

    while (w.fd >= 0 && receive(&w)) continue;
    CHECK_EQUAL(w.end, ending == BREAK ? SAW_RESET : SAW_EOF);
    tear_down(&w, 1);
}

// The service has greeted and half-closed, and reads slowly. Input that waits for it is not idle.
static void standard_input_does_not_time_out_under_backpressure(void) {
    world w;
    start(&w, (cell){DIRECT, STDOUT, false, HALF_CLOSE, FAST, 100});
    cuv_stream_read_stop(w.sender);
    talk(&w);
    send_and_end(&w);
    pass_time(&w, 1, MINUTE);
    CHECK(w.sender && !w.error);

    cuv_stream_read_start(w.sender);
    settle(&w, 1);
    CHECK(w.sender && cuv_stream_bytes_read(w.sender) == 1);
    tear_down(&w, 1);
}

// Both directions have ended, but the last bytes never arrive, and no new carrier does.
static void an_upload_that_is_lost_with_its_carrier_is_reported(void) {
    static const cuv_reader reader = {.on_read = ignore_bytes};
    world w = {.fd = -1, .input = -1};
    loop = cuv_loop_create(&(int){0});
    w.sender = own(&w, make_resumable(open_tunnel_stream(&w)));
    cuv_stream_set_reader(w.sender, &reader, &w);
    cuv_stream_read_start(w.sender);
    cuv_stream_shut(make_resumable(w.accepted));
    settle(&w, 1);
    CHECK(cuv_stream_has_ended(w.sender));

    cuv_stream_read_stop(w.accepted);
    CHECK_EQUAL(cuv_stream_write(w.sender, payload, SMALL, false), 0);
    cuv_stream_close(w.sender);
    settle(&w, 1);
    cuv_yamux_abort(w.tunnel[0]);
    settle(&w, 1);
    CHECK(!w.sender && w.error == CUV_E_INTERRUPTED);
    tear_down(&w, 1);
}

// The service has sent its whole response, but takes no more. The relay discards the upload, which must not succeed.
static void an_upload_that_the_relay_discards_is_reported(void) {
    static const cuv_reader reader = {.on_read = ignore_bytes};
    world w = {.fd = -1, .input = -1};
    loop = cuv_loop_create(&(int){0});
    w.sender = own(&w, make_resumable(open_tunnel_stream(&w)));
    cuv_stream_set_reader(w.sender, &reader, &w);
    cuv_stream_read_start(w.sender);
    tap *service = tap_new(loop);
    join(&w, make_resumable(w.accepted), &service->base);
    cuv_stream_break_writing(&service->base, CUV_E_RESET);
    settle(&w, 1);

    CHECK_EQUAL(cuv_stream_write(w.sender, payload, SMALL, false), 0);
    settle(&w, 1);
    cuv_stream_deliver_end(&service->base);
    settle(&w, 1);
    if (w.sender) cuv_stream_close(w.sender);
    pass_time(&w, 1, 5 * SECOND);
    CHECK(!w.sender && w.error == CUV_E_RESET);
    tear_down(&w, 1);
}

// Returns for how many seconds a peer that has read everything keeps a closed connection open by sending.
static int seconds_held_open(size_t size, size_t sent_per_second) {
    world w;
    loop = cuv_loop_create(&(int){0});
    build(&w, (cell){DIRECT, TCP, false, CLOSE, FAST, size});
    send_and_end(&w);
    while (w.received < size) CHECK(receive(&w));

    int seconds = 0;
    for (; w.open > 0 && seconds < 1000; seconds++) {
        pass_time(&w, 1, SECOND);
        send(w.fd, payload, sent_per_second, MSG_NOSIGNAL);
        settle(&w, 1);
    }
    tear_down(&w, 1);
    return seconds;
}

static void a_peer_cannot_keep_a_closed_connection_open(void) {
    CHECK_EQUAL(seconds_held_open(SMALL, 0), 3);
    CHECK_EQUAL(seconds_held_open(100, 1), 3);
    CHECK_EQUAL(seconds_held_open(SMALL, 1), 301);
    CHECK_EQUAL(seconds_held_open(SMALL, 8192), 18);
}

// Without SO_BUF_LOCK, a buffer that was resized never grows again, which limits a long path for good.
static void a_distant_service_keeps_a_buffer_that_can_grow(void) {
    static const cuv_reader reader = {.on_read = ignore_bytes};
    world w = {.input = -1};
    loop = cuv_loop_create(&(int){0});
    simulated_round_trip_us = 100000;
    w.sender = own(&w, connect_tcp(&w, 0, &w.fd));
    receive_buffer_resizes = 0;
    cuv_tcp_bound_receiving(w.sender);
    cuv_stream_set_reader(w.sender, &reader, &w);
    cuv_stream_read_start(w.sender);
    while (cuv_stream_bytes_read(w.sender) < 2 << 20) {
        send(w.fd, payload, 4096, MSG_NOSIGNAL);
        settle(&w, 1);
    }
    CHECK(cuv_tcp_supported().unlocks_buffers || receive_buffer_resizes == 0);
    simulated_round_trip_us = 0;
    tear_down(&w, 1);
}

// Returns whether the connection began with a small buffer.
static bool dial_and_end(const cuv_address *to, int listener, void (*end)(cuv_stream *)) {
    world w = {.fd = -1, .input = -1};
    w.sender = own(&w, cuv_tcp_dial_clamped(loop, to, 0, 0, false, NULL, NULL, &(int){0}));
    bool starts_small = cuv_tcp_of(w.sender)->memory.starts_small;
    w.fd = accept(listener, NULL, NULL);
    settle(&w, 1);

    end(w.sender);
    close_receiver(&w);
    pass_time(&w, 1, 5 * SECOND);
    CHECK_EQUAL(w.open, 0);
    return starts_small;
}

// The budget has room for a few dialed sockets. However they end, the next ones get that room.
static void closed_connections_leave_their_room(void) {
    enum { LIMIT = 4 << 20 };
    static void (*const ends[])(cuv_stream *) = {cuv_stream_close, cuv_stream_break_off, cuv_stream_abort};
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    CHECK(listener >= 0 && bind(listener, (struct sockaddr *)&address, sizeof address) == 0);
    CHECK(listen(listener, 1) == 0);
    CHECK(getsockname(listener, (struct sockaddr *)&address, &(socklen_t){sizeof address}) == 0);
    cuv_address to;
    CHECK_EQUAL(cuv_address_from_socket(&to, (struct sockaddr *)&address), 0);

    loop = cuv_loop_create(&(int){0});
    cuv_memory_set_limit(LIMIT);
    cuv_memory_set_counts_sockets(true);
    for (size_t i = 0; i < sizeof ends / sizeof *ends; i++)
        for (int round = 0; round <= LIMIT / CUV_TCP_USUAL_BUFFER; round++)
            CHECK(!dial_and_end(&to, listener, ends[i]));
    close(listener);
    tear_down(&(world){.fd = -1, .input = -1}, 1);
}

// What the cells do not reach, or only roughly.
static void the_remaining_verdicts(void) {
    static const struct {
        cuv_drain drain;
        uint64_t timeout_ms;
        cuv_drain_verdict verdict;
    } rows[] = {
        {{.role = CUV_DRAIN_CLIENT}, MINUTE, CUV_DRAIN_DISCARD},
        {{.role = CUV_DRAIN_HOP}, 5 * MINUTE, CUV_DRAIN_DISCARD},
        {{.role = CUV_DRAIN_HOP, .may_close = true}, 30 * SECOND, CUV_DRAIN_CLOSE},
        {{.role = CUV_DRAIN_HOP, .may_close = true, .undelivered = 1}, 5 * MINUTE, CUV_DRAIN_DISCARD},
        {{.may_close = true, .undelivered = 1}, 30 * SECOND, CUV_DRAIN_DISCARD},
        {{.may_close = true, .undelivered = 1, .kernel_delivers = true}, 30 * SECOND, CUV_DRAIN_CLOSE},
        {{.role = CUV_DRAIN_SERVICE}, HOUR, CUV_DRAIN_DISCARD},
        {{.timeout_ms = 7}, 7, CUV_DRAIN_DISCARD},
    };
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        cuv_drain drain = rows[i].drain;
        drain.stalled_ms = rows[i].timeout_ms - 1;
        CHECK_EQUAL(cuv_drain_decide(drain, NULL, 0), CUV_DRAIN_WAIT);
        drain.stalled_ms += 1;
        CHECK_EQUAL(cuv_drain_decide(drain, NULL, 0), rows[i].verdict);
    }
}

static int run_part(kernel kernel, route route) {
    simulated_kernel = kernel;
    // One of the kernels also has a memory limit that counts sockets.
    cuv_memory_set_limit(1 << 30);
    cuv_memory_set_counts_sockets(kernel == LINUX_4_18);
    for (kind kind = 0; kind < KINDS; kind++) run_cells(route, kind);
    if (route != DIRECT || !is_selected("scenarios")) return failures > 0;

    paused_services_hold_an_eighth_of_the_descriptors();
    a_paused_service_that_sends_gets_no_hour();
    the_session_of_a_client_that_has_exited_ends(PLAIN_SESSION);
    the_session_of_a_client_that_has_exited_ends(RESUMABLE_SESSION);
    the_rest_of_a_broken_stream_waits_for_its_receiver();
    a_reset_that_a_write_has_taken_is_passed_on(false);
    a_reset_that_a_write_has_taken_is_passed_on(true);
    a_relay_aborts_only_behind_the_last_byte();
    a_receiver_may_half_close_while_the_last_bytes_wait(CLOSE);
    a_receiver_may_half_close_while_the_last_bytes_wait(BREAK);
    the_last_bytes_survive_a_lost_carrier(CLOSE);
    the_last_bytes_survive_a_lost_carrier(BREAK);
    a_slow_response_follows_a_half_close(YAMUX);
    a_slow_response_follows_a_half_close(RESUMABLE);
    a_websocket_without_its_end_is_truncated(false);
    a_websocket_without_its_end_is_truncated(true);
    an_http2_response_without_a_length_shows_its_ending(CLOSE);
    an_http2_response_without_a_length_shows_its_ending(BREAK);
    standard_input_does_not_time_out_under_backpressure();
    an_upload_that_is_lost_with_its_carrier_is_reported();
    an_upload_that_the_relay_discards_is_reported();
    a_peer_cannot_keep_a_closed_connection_open();
    a_distant_service_keeps_a_buffer_that_can_grow();
    the_remaining_verdicts();
    closed_connections_leave_their_room();   // last, because it changes the budget
    return failures > 0;
}

int main(int count, char **arguments) {
    words = arguments + (count > 0);
    CHECK(signal(SIGPIPE, SIG_IGN) != SIG_ERR);
    CHECK(setrlimit(RLIMIT_NOFILE, &(struct rlimit){DESCRIPTORS, DESCRIPTORS}) == 0);
    pattern_fill(payload, sizeof payload, 1, 0);
    tls_contexts[0] = tls_server(tls_make_files()->server, NULL);
    tls_contexts[1] = tls_client(tls_make_files()->ca, NULL);
    cuv_stream_set_discard_handler(on_discard);
    freeze_time();

    for (int part = 0; part < KERNELS * ROUTES; part++) {
        pid_t child = fork();
        CHECK(child >= 0);
        if (child == 0) _exit(run_part(part % KERNELS, part / KERNELS));
    }
    for (int status; wait(&status) > 0; failures += status != 0)
        if (WIFSIGNALED(status)) fprintf(stderr, "signal %d\n", WTERMSIG(status));
    return failures > 0;
}
