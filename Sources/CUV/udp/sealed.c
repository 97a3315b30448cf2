// SPDX-License-Identifier: MIT
// Sealed (encrypted) datagrams: their keys, the probes of the path, and the socket that all clients of a loop share.
// Loop thread only.
//
// A datagram has 20 bytes more than its plaintext: the number of its client (4), the lower half of a counter (4) and
// the tag (12). With one byte more, a full WireGuard packet would not fit into an Ethernet frame.
#include "sealed.h"

#include <openssl/crypto.h>
#include <openssl/rand.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>

#include "core/loop_uv.h"
#include "cuv_seal.h"
#include "cw_big_endian.h"
#include "path_mtu.h"

enum {
    HEAD = 8,
    TAG = 12,
    MAX_PLAINTEXT = PATH_MTU_MAX,
    BUCKETS = 16384,           // slots in the hash table of clients
    KEY_BITS = 23,             // the key changes after 2^KEY_BITS packets
    KEY_MS = 3600000,          // maximum age of a key
    WORDS = 8,                 // size of the replay window, in words of 64 packets
    PROBE_MS = 400,            // time between two probes
    PROBE_RETRY_MS = 200,      // time until an unanswered probe is repeated
    QUIET_MS = 15000,          // after this silence, the path is probed again: a NAT may drop its mapping after 30 s
    LOST_MS = 800,             // if a probe is unanswered for this long, packets use the stream
    DOUBT_MS = 400,            // replaces LOST_MS while the peer's packets use the stream
    OFFER_KIND = 1,
    KEY_SIZE = CUV_SEAL_SECRET_SIZE,
    RANDOM = 8,
    PROBE = 1,                 // kinds of messages between the two sides
    ANSWER = 2,
    SIZE_PROBE = 3,
    SIZE_ANSWER = 4,
};

// The highest bit of a client's number marks a control message, such as a probe.
static const uint32_t MESSAGE = 1u << 31;

// The keys of one direction. The key of packet n is derived from the secret and n >> KEY_BITS.
typedef struct direction_keys {
    uint8_t secret[KEY_SIZE], key[KEY_SIZE];
    uint64_t counter;          // of the last packet sent, or the highest one received
    uint64_t key_number;       // counter >> KEY_BITS of the packets that `key` is for
} direction_keys;

// A firewall may drop datagrams, and a NAT may change the peer's address at any time. So each side sends probes with a
// random challenge while it has traffic. It sends packets as datagrams only while the probes are answered, and
// otherwise leaves them to the stream. An authentic datagram from a new address makes that address a candidate, which
// replaces the peer's address only after it has returned a challenge. Each direction has a counter that never repeats:
// it is the nonce, selects the key, and lets a sliding window reject replayed datagrams.
struct cuv_sealed_session {
    cuv_sealed_client own;      // its number identifies control messages
    struct cuv_sealed_port *port;
    const cuv_sealed_events *events;
    void *ctx;
    bool is_reached;            // the other side has answered lately
    uint8_t probe_delay;        // how many more chances for the first probe to let pass
    direction_keys out, in;
    uint64_t key_since_ms;      // when sending began to use its key
    uint64_t seen[WORDS];       // which of the newest packets have arrived
    cuv_address peer;           // family 0: not known yet
    cuv_address candidate;      // another address where the other side may be
    cuv_address local;          // where the other side's newest packet arrived; family 0: the system chooses
    cuv_address node_address;           // where a connection has reached the side that made the offer
    cuv_destination_filter permits;  // NULL: datagrams may go anywhere
    path_mtu mtu;
    uint8_t random[2][RANDOM];  // the challenges for `peer` and for `candidate`
    uint64_t received_ms;       // when the last packet came
    uint64_t probed_at_ms;
    uint64_t unanswered_ms;     // when the first probe without an answer was sent, or 0
};

// A loop has up to two sockets: one at a known address for the offers that it makes, and one for the offers that it
// accepts.
enum { OWN, OTHERS };

typedef struct cuv_sealed_port {
    cuv_loop *loop;
    uint32_t member, members;  // this socket's index, and the number of sockets that share the address
    cuv_udp *udp;              // NULL if there is no socket: then the port only gives out numbers
    cuv_seal *sealing, *opening;
    uint32_t users;            // reference count: cuv_sealed_session objects and listeners
    uint8_t text[CUV_UDP_HEADROOM + MAX_PLAINTEXT];  // the plaintext of the last datagram
    cuv_sealed_client *buckets[BUCKETS];
} cuv_sealed_port;

// Keys.

static int derive_key(const direction_keys *keys, uint64_t number, uint8_t key[KEY_SIZE]) {
    uint8_t salt[8];
    write32(salt, (uint32_t)(number >> 32));
    write32(salt + 4, (uint32_t)number);
    return cuv_derive(keys->secret, salt, sizeof salt, "piko packets", key, KEY_SIZE);
}

// The first datagram derives the key. A DNS query is over before any is sent.
static void set_secret(direction_keys *keys, const uint8_t secret[KEY_SIZE]) {
    memcpy(keys->secret, secret, KEY_SIZE);
    keys->key_number = UINT64_MAX;
}

// Sending.

static bool advance_send_counter(cuv_sealed_session *sealed) {
    direction_keys *out = &sealed->out;
    uint64_t now = cuv_loop_now_ms(sealed->port->loop);
    out->counter++;

    // An old key is replaced by advancing the counter to the next key's range. This is done only while the peer is
    // reachable: it sees only the counter's lower 32 bits, and could not reconstruct the rest after missing many jumps.
    bool is_old = sealed->is_reached && now - sealed->key_since_ms >= KEY_MS;
    if (is_old) out->counter = ((out->counter >> KEY_BITS) + 1) << KEY_BITS;
    if (out->counter >> KEY_BITS == out->key_number) return true;

    out->key_number = out->counter >> KEY_BITS;
    sealed->key_since_ms = now;
    return derive_key(out, out->key_number, out->key) == 0;
}

static void seal_and_send(
    cuv_sealed_session *sealed, const cuv_address *to, uint32_t number, const uint8_t *text, size_t count) {
    cuv_sealed_port *port = sealed->port;
    uint8_t *out = cuv_udp_room(port->udp, HEAD + count + TAG);
    if (!out || !advance_send_counter(sealed)) return;
    write32(out, number);
    write32(out + 4, (uint32_t)sealed->out.counter);
    cuv_seal_set_key(port->sealing, sealed->out.key);
    if (cuv_seal_close(port->sealing, sealed->out.counter, out, 4, text, count, out + HEAD) < 0) return;
    cuv_udp_send_room(port->udp, &sealed->local, to, HEAD + count + TAG);
}

static void send_probe(cuv_sealed_session *sealed, bool other) {
    const cuv_address *to = other ? &sealed->candidate : &sealed->peer;
    uint8_t text[1 + RANDOM] = {PROBE};
    uint64_t now = cuv_loop_now_ms(sealed->port->loop);
    if (sealed->unanswered_ms == 0) {
        if (RAND_bytes(sealed->random[0], 2 * RANDOM) != 1) return;
        sealed->unanswered_ms = now;
    }
    sealed->probed_at_ms = now;
    memcpy(text + 1, sealed->random[other], RANDOM);
    seal_and_send(sealed, to, sealed->own.number | MESSAGE, text, sizeof text);
}

static void set_reachable(cuv_sealed_session *sealed, bool is_reached) {
    if (sealed->is_reached == is_reached) return;
    sealed->is_reached = is_reached;
    if (sealed->events->on_path_change) sealed->events->on_path_change(sealed->ctx);
}

// Updates `is_reached` from the timeouts, and sends a probe if one is due.
static void probe_path_if_due(cuv_sealed_session *sealed) {
    if (sealed->peer.family == 0) return;
    if (sealed->probe_delay > 0 && sealed->probe_delay--) return;
    uint64_t now = cuv_loop_now_ms(sealed->port->loop);
    if (sealed->unanswered_ms != 0 && now - sealed->unanswered_ms >= LOST_MS) set_reachable(sealed, false);
    if (now - sealed->received_ms >= QUIET_MS) set_reachable(sealed, false);
    uint64_t pause = sealed->unanswered_ms != 0 && sealed->is_reached ? PROBE_RETRY_MS : PROBE_MS;
    if (sealed->probed_at_ms != 0 && now - sealed->probed_at_ms < pause) return;
    send_probe(sealed, false);
    bool is_other = sealed->candidate.family != 0 && !cuv_address_is_same(&sealed->candidate, &sealed->peer);
    if (!sealed->is_reached && is_other) send_probe(sealed, true);
}

void cuv_sealed_record_tcp_fallback(cuv_sealed_session *sealed, size_t count) {
    uint64_t now = cuv_loop_now_ms(sealed->port->loop);
    bool is_late = sealed->unanswered_ms != 0 && now - sealed->unanswered_ms >= DOUBT_MS;
    // Only a small packet is evidence: a large one may have used the stream because it exceeds the path MTU.
    if (is_late && count <= PATH_MTU_MIN) set_reachable(sealed, false);
    probe_path_if_due(sealed);
}

// Returns whether a datagram with this much plaintext fits the path MTU. Sends the size probes that are due.
static bool check_fits_path_mtu(cuv_sealed_session *sealed, size_t count) {
    if (count <= PATH_MTU_MIN) return true;
    if (count > MAX_PLAINTEXT) return false;
    static const uint8_t probe[MAX_PLAINTEXT] = {SIZE_PROBE};
    uint64_t now = cuv_loop_now_ms(sealed->port->loop);
    for (size_t size = path_mtu_start_probe_if_due(&sealed->mtu, now); size != 0; size = path_mtu_next_probe_size(size))
        seal_and_send(sealed, &sealed->peer, sealed->own.number | MESSAGE, probe, size);
    return count <= sealed->mtu.limit;
}

bool cuv_sealed_send(cuv_sealed_session *sealed, const cuv_sealed_client *client, const uint8_t *bytes, size_t count) {
    probe_path_if_due(sealed);
    if (!sealed->is_reached || !check_fits_path_mtu(sealed, count)) return false;
    seal_and_send(sealed, &sealed->peer, client ? client->number : sealed->own.number, bytes, count);
    return true;
}

// Receiving.

// Reconstructs a 64-bit counter from its lower half: the value that is nearest to the highest one received.
static uint64_t expand_counter(uint64_t newest, uint32_t lower) {
    const uint64_t half = 1ull << 31;
    uint64_t counter = (newest & ~0xffffffffull) | lower;
    if (counter + half < newest) return counter + 2 * half;
    return counter > newest + half && counter >= 2 * half ? counter - 2 * half : counter;
}

static bool passes_replay_window(const cuv_sealed_session *sealed, uint64_t counter) {
    if (counter > sealed->in.counter) return true;
    if (sealed->in.counter - counter >= (WORDS - 1) * 64) return false;
    return !(sealed->seen[counter / 64 % WORDS] >> counter % 64 & 1);
}

static void record_in_replay_window(cuv_sealed_session *sealed, uint64_t counter) {
    uint64_t last = sealed->in.counter / 64;
    for (uint64_t word = last + 1; word <= counter / 64 && word <= last + WORDS; word++) sealed->seen[word % WORDS] = 0;
    if (counter > sealed->in.counter) sealed->in.counter = counter;
    sealed->seen[counter / 64 % WORDS] |= 1ull << counter % 64;
}

// Decrypts a datagram into the port's `text`. Returns false, and changes nothing else, if it is forged or replayed.
static bool decrypt_datagram(cuv_sealed_session *sealed, const uint8_t *bytes, size_t count, bool *is_newest) {
    uint64_t counter = expand_counter(sealed->in.counter, read32(bytes + 4));
    uint8_t other[KEY_SIZE], *key = sealed->in.key;
    if (!passes_replay_window(sealed, counter)) return false;

    if (counter >> KEY_BITS != sealed->in.key_number) {
        if (derive_key(&sealed->in, counter >> KEY_BITS, other) < 0) return false;
        key = other;
    }

    cuv_seal *seal = sealed->port->opening;
    cuv_seal_set_key(seal, key);
    uint8_t *text = sealed->port->text + CUV_UDP_HEADROOM;
    if (cuv_seal_open(seal, counter, bytes, 4, bytes + HEAD, count - HEAD, text) < 0) return false;

    *is_newest = counter > sealed->in.counter;
    if (key == other && *is_newest) {
        memcpy(sealed->in.key, other, KEY_SIZE);
        sealed->in.key_number = counter >> KEY_BITS;
    }
    record_in_replay_window(sealed, counter);
    sealed->received_ms = cuv_loop_now_ms(sealed->port->loop);
    return true;
}

static bool is_permitted(const cuv_sealed_session *sealed, const cuv_address *to) {
    return to->family != 0 && (!sealed->permits || sealed->permits(to, &sealed->node_address));
}

// Probes the source address of a datagram if it is not the peer's known address.
static void probe_new_address(cuv_sealed_session *sealed, const cuv_address *from) {
    if (cuv_address_is_same(from, &sealed->peer)) return;
    uint64_t now = cuv_loop_now_ms(sealed->port->loop);
    bool is_known = cuv_address_is_same(from, &sealed->candidate);
    if (is_known && now - sealed->probed_at_ms < PROBE_RETRY_MS) return;
    if (!is_known) sealed->unanswered_ms = 0;
    sealed->candidate = *from;
    send_probe(sealed, true);
}

static void handle_control_message(
    cuv_sealed_session *sealed, const uint8_t *text, size_t count, const cuv_address *from) {
    if (count >= PATH_MTU_MIN && text[0] == SIZE_PROBE) {
        uint8_t answer[3] = {SIZE_ANSWER};
        write16(answer + 1, (uint16_t)count);
        return seal_and_send(sealed, from, sealed->own.number | MESSAGE, answer, sizeof answer);
    }

    if (count == 3 && text[0] == SIZE_ANSWER) return path_mtu_confirm(&sealed->mtu, read16(text + 1));
    if (count != 1 + RANDOM) return;
    if (text[0] == PROBE) {
        uint8_t answer[1 + RANDOM] = {ANSWER};
        memcpy(answer + 1, text + 1, RANDOM);
        return seal_and_send(sealed, from, sealed->own.number | MESSAGE, answer, sizeof answer);
    }

    if (text[0] != ANSWER || sealed->unanswered_ms == 0) return;
    if (memcmp(text + 1, sealed->random[1], RANDOM) == 0) sealed->peer = sealed->candidate;
    else if (memcmp(text + 1, sealed->random[0], RANDOM) != 0) return;

    sealed->unanswered_ms = 0;
    set_reachable(sealed, true);
    if (sealed->events->probes_early && sealed->mtu.probed_ms == 0) check_fits_path_mtu(sealed, MAX_PLAINTEXT);
}

static void on_datagram(void *ctx, cuv_udp *udp, const uint8_t *bytes, size_t count, const cuv_address *from) {
    cuv_sealed_port *port = ctx;
    if (count < HEAD + TAG || count > HEAD + MAX_PLAINTEXT + TAG) return cuv_udp_drop(CUV_DROP_INVALID, 1);

    uint32_t number = read32(bytes);
    bool is_newest;
    cuv_sealed_client *client = port->buckets[number % BUCKETS];
    // An agent gets client numbers from several nodes, so two clients can have the same number.
    while (client &&
           (client->number != (number & ~MESSAGE) || !decrypt_datagram(client->sealed, bytes, count, &is_newest)))
        client = client->next;
    if (!client) return cuv_udp_drop(CUV_DROP_INVALID, 1);

    cuv_sealed_session *sealed = client->sealed;
    // Replies go to the source address, so it must pass the filter: the peer could spoof it to redirect our packets.
    if (sealed->permits && !cuv_address_is_same(from, &sealed->peer) && !is_permitted(sealed, from))
        return cuv_udp_drop(CUV_DROP_INVALID, 1);

    uint8_t *text = port->text + CUV_UDP_HEADROOM;
    count -= HEAD + TAG;
    if (is_newest) sealed->local = *cuv_udp_destination(udp);
    if (number & MESSAGE) handle_control_message(sealed, text, count, from);
    if (is_newest) probe_new_address(sealed, from);
    if (number & MESSAGE) return;
    sealed->events->on_packet(sealed->ctx, client == &sealed->own ? NULL : client, text, count);
}

// The socket. A node opens it when it listens, and an agent when it accepts its first offer.

static void on_closed(void *ctx, cuv_udp *udp) {
    (void)udp;
    cuv_sealed_port *port = ctx;
    cuv_seal_free(port->sealing);
    cuv_seal_free(port->opening);
    free(port);
}

static const cuv_udp_events udp_events = {.on_packet = on_datagram, .on_closed = on_closed};

static cuv_seal *new_cipher(void) {
    uint8_t none[KEY_SIZE] = {0};
    cuv_seal *seal = cuv_seal_make(none);
    if (seal) cuv_seal_set_tag_size(seal, TAG);
    return seal;
}

// Counts one more user of the loop's port. Returns NULL when out of memory.
static cuv_sealed_port *retain_port(cuv_loop *loop, int kind) {
    cuv_sealed_port *port = loop->sealed[kind];
    if (!port) {
        port = calloc(1, sizeof *port);
        if (!port) return NULL;
        port->loop = loop;
        port->members = 1;
        port->sealing = new_cipher();
        port->opening = new_cipher();
    }

    if (!port->sealing || !port->opening) {
        on_closed(port, NULL);
        return NULL;
    }

    port->users++;
    loop->sealed[kind] = port;
    return port;
}

static void release_port(cuv_sealed_port *port) {
    CUV_ASSERT(port->users > 0);
    if (--port->users > 0) return;
    port->loop->sealed[port->loop->sealed[OWN] == port ? OWN : OTHERS] = NULL;
    if (port->udp) cuv_udp_close(port->udp);
    else on_closed(port, NULL);
}

static int open_socket(cuv_sealed_port *port, const cuv_address *at, uint32_t members) {
    int error = 0;
    if (port->udp) return 0;
    port->udp = cuv_udp_bind(port->loop, at, members, &udp_events, port, &error);
    if (!port->udp) return error;
    cuv_udp_tune_for_bulk(port->udp);
    return 0;
}

int cuv_packet_open_encrypted_port(cuv_loop *loop, const cuv_address *at, uint32_t member, uint32_t members) {
    cuv_sealed_port *port = retain_port(loop, OWN);
    if (!port) return CUV_E_NO_MEMORY;
    port->member = member;
    port->members = members;
    int error = open_socket(port, at, members);
    // A NAT drops replies from another address than the one that the agent has sent to.
    if (error == 0) cuv_udp_track_destinations(port->udp);
    else release_port(port);
    return error;
}

void cuv_packet_close_encrypted_port(cuv_loop *loop) {
    if (loop->sealed[OWN]) release_port(loop->sealed[OWN]);
}

// Clients.

static cuv_sealed_client *find_client(cuv_sealed_session *sealed, uint32_t number) {
    cuv_sealed_client *client = sealed->port->buckets[number % BUCKETS];
    while (client && (client->number != number || client->sealed != sealed)) client = client->next;
    return client;
}

cuv_sealed_client *cuv_sealed_find_client(cuv_sealed_session *sealed, uint32_t number) {
    return number == sealed->own.number ? NULL : find_client(sealed, number);
}

bool cuv_sealed_add_client(cuv_sealed_session *sealed, cuv_sealed_client *client, uint32_t number) {
    cuv_sealed_port *port = sealed->port;
    if (number != 0 && find_client(sealed, number)) return false;

    while (number == 0 || find_client(sealed, number)) {
        uint8_t random[4];
        if (RAND_bytes(random, sizeof random) != 1) return false;
        // The kernel selects the socket by this number modulo `members`, so the datagrams reach this loop.
        number = read32(random) % (MESSAGE / port->members) * port->members + port->member;
    }

    cuv_sealed_client **bucket = &port->buckets[number % BUCKETS];
    *client = (cuv_sealed_client){.next = *bucket, .sealed = sealed, .number = number};
    *bucket = client;
    return true;
}

void cuv_sealed_remove_client(cuv_sealed_client *client) {
    cuv_sealed_client **at = &client->sealed->port->buckets[client->number % BUCKETS];
    while (*at != client) at = &(*at)->next;
    *at = client->next;
}

// Session state.

uint32_t cuv_sealed_session_id(const cuv_sealed_session *sealed) { return sealed->own.number; }

bool cuv_sealed_is_reachable(const cuv_sealed_session *sealed) { return sealed->is_reached; }

uint64_t cuv_sealed_last_received_ms(const cuv_sealed_session *sealed) { return sealed->received_ms; }

void cuv_sealed_free(cuv_sealed_session *sealed) {
    cuv_sealed_port *port = sealed->port;
    if (sealed->own.sealed) cuv_sealed_remove_client(&sealed->own);
    OPENSSL_cleanse(&sealed->out, sizeof sealed->out);
    OPENSSL_cleanse(&sealed->in, sizeof sealed->in);
    cuv_object_give(port->loop, sealed, sizeof *sealed);
    release_port(port);
}

// Session offers: addresses and keys.

// The fields of an offer, in bytes: marker (2), kind (1), family (1), port (2), address (16), number (4), and the
// secrets for datagrams to the node and from it.
enum { AT_KIND = 2, AT_FAMILY = 3, AT_PORT = 4, AT_ADDRESS = 6, AT_NUMBER = 22, AT_SECRETS = 26 };

static cuv_sealed_session *create_from_offer(
    cuv_loop *loop, int kind, const uint8_t *offer, const cuv_sealed_events *events, void *ctx) {
    cuv_sealed_port *port = retain_port(loop, kind);
    cuv_sealed_session *sealed = port ? cuv_object_take(loop, sizeof *sealed) : NULL;
    if (port && !sealed) release_port(port);
    if (!sealed) return NULL;

    *sealed = (cuv_sealed_session){.port = port, .events = events, .ctx = ctx, .key_since_ms = cuv_loop_now_ms(loop)};
    const uint8_t *to_node = offer + AT_SECRETS;
    const uint8_t *from_node = to_node + KEY_SIZE;
    set_secret(&sealed->in, kind == OWN ? to_node : from_node);
    set_secret(&sealed->out, kind == OWN ? from_node : to_node);
    if (cuv_sealed_add_client(sealed, &sealed->own, read32(offer + AT_NUMBER) & ~MESSAGE)) return sealed;
    cuv_sealed_free(sealed);
    return NULL;
}

cuv_sealed_session *cuv_sealed_create_offer(
    cuv_loop *loop, const cuv_address *reached, const cuv_sealed_events *events, void *ctx,
    uint8_t out[CUV_PACKET_OFFER_SIZE]) {
    memset(out, 0, AT_SECRETS);
    if (RAND_bytes(out + AT_SECRETS, 2 * KEY_SIZE) != 1) return NULL;
    cuv_sealed_session *sealed = create_from_offer(loop, OWN, out, events, ctx);
    if (!sealed) return NULL;

    cuv_address own = {0};
    if (sealed->port->udp && cuv_udp_address(sealed->port->udp, &own) == 0) out[AT_FAMILY] = reached->family;

    write16(out, UINT16_MAX);
    out[AT_KIND] = OFFER_KIND;
    write16(out + AT_PORT, reached->port ? reached->port : own.port);
    memcpy(out + AT_ADDRESS, reached->bytes, sizeof reached->bytes);
    write32(out + AT_NUMBER, sealed->own.number);
    return sealed;
}

cuv_sealed_session *cuv_sealed_accept_offer(
    cuv_loop *loop, const uint8_t offer[CUV_PACKET_OFFER_SIZE], const cuv_address *node_address,
    cuv_destination_filter permits, const cuv_sealed_events *events, void *ctx) {
    if (!cuv_sealed_is_offer(offer) || offer[AT_KIND] != OFFER_KIND) return NULL;
    cuv_sealed_session *sealed = create_from_offer(loop, OTHERS, offer, events, ctx);
    if (!sealed) return NULL;
    sealed->node_address = *node_address;
    sealed->permits = permits;
    sealed->probe_delay = events->probe_delay;

    uint8_t family = offer[AT_FAMILY];
    if (family != 4 && family != 6) return sealed;
    cuv_address both = {.family = 6};
    cuv_address four = {.family = 4};
    if (open_socket(sealed->port, &both, 1) < 0 && open_socket(sealed->port, &four, 1) < 0) return sealed;

    sealed->peer = (cuv_address){.family = family, .port = read16(offer + AT_PORT)};
    memcpy(sealed->peer.bytes, offer + AT_ADDRESS, sizeof sealed->peer.bytes);
    sealed->candidate = *node_address;
    sealed->candidate.port = sealed->peer.port;
    if (!is_permitted(sealed, &sealed->candidate)) sealed->candidate = (cuv_address){0};
    if (!is_permitted(sealed, &sealed->peer)) sealed->peer = sealed->candidate;

    probe_path_if_due(sealed);
    return sealed;
}
