// SPDX-License-Identifier: MIT
// Reads a ClientHello up to its server name. The message can be split into TLS records at any byte, so every field is
// read through `read_bytes`, which steps over the headers of the records. Pure functions. Any thread.
#include "cw_hello.h"

#include <stdbool.h>
#include <string.h>

#include "cw_big_endian.h"
#include "cw_error.h"

enum { HANDSHAKE = 22, CLIENT_HELLO = 1, SERVER_NAME = 0, HOST_NAME = 0, RECORD_MAX = 16 * 1024 };

typedef enum parse_state { PARSING, INCOMPLETE, MALFORMED } parse_state;

typedef struct hello_parser {
    const uint8_t *bytes;   // the rest of the input
    size_t count;
    size_t record;          // bytes that are left of the current record
    size_t message;         // bytes that are left of the message
    parse_state state;
} hello_parser;

static void stop_parsing(hello_parser *parser, parse_state why) {
    if (parser->state == PARSING) parser->state = why;
}

// Reads the header of the next record. Rejects other protocols from their first bytes on.
static void read_record_header(hello_parser *parser) {
    const uint8_t *header = parser->bytes;
    bool other = (parser->count > 0 && header[0] != HANDSHAKE) || (parser->count > 1 && header[1] != 3);
    if (other) stop_parsing(parser, MALFORMED);
    if (parser->count < 5) stop_parsing(parser, INCOMPLETE);
    if (parser->state != PARSING) return;
    parser->record = (size_t)header[3] << 8 | header[4];
    if (parser->record == 0 || parser->record > RECORD_MAX) stop_parsing(parser, MALFORMED);
    parser->bytes += 5;
    parser->count -= 5;
}

// Reads the next `count` bytes of the ClientHello, across record boundaries. If `out` is NULL, they are skipped.
static void read_bytes(hello_parser *parser, uint8_t *out, size_t count) {
    if (count > parser->message) stop_parsing(parser, MALFORMED);
    while (count > 0 && parser->state == PARSING) {
        if (parser->record == 0) {
            read_record_header(parser);
            continue;
        }
        size_t part = count < parser->record ? count : parser->record;
        if (part > parser->count) {
            stop_parsing(parser, INCOMPLETE);
            break;
        }
        if (out) {
            memcpy(out, parser->bytes, part);
            out += part;
        }
        parser->bytes += part;
        parser->count -= part;
        parser->record -= part;
        parser->message -= part;
        count -= part;
    }
}

// Reads a big-endian number of `size` bytes. Returns 0 if parsing has stopped.
static size_t read_number(hello_parser *parser, size_t size) {
    uint8_t bytes[3] = {0};
    read_bytes(parser, bytes, size);
    return parser->state == PARSING ? (size_t)read_be(bytes, size) : 0;
}

static bool is_host_name(const char *name, size_t count) {
    for (size_t i = 0; i < count; i++) {
        char byte = name[i];
        bool letter = (byte >= 'a' && byte <= 'z') || (byte >= 'A' && byte <= 'Z');
        if (!letter && !(byte >= '0' && byte <= '9') && byte != '-' && byte != '_' && byte != '.') return false;
    }
    return true;
}

// Reads the value of the server_name extension. Its list has at most one host name.
static void read_server_name(hello_parser *parser, size_t size, char *name) {
    size_t list = read_number(parser, 2);
    if (list + 2 != size) stop_parsing(parser, MALFORMED);
    while (list > 0 && parser->state == PARSING) {
        size_t kind = read_number(parser, 1);
        size_t count = read_number(parser, 2);
        if (parser->state != PARSING) return;
        if (count + 3 > list) stop_parsing(parser, MALFORMED);
        if (kind != HOST_NAME) {
            read_bytes(parser, NULL, count);
            list -= count + 3;
            continue;
        }
        if (count == 0 || count >= CW_HELLO_NAME) stop_parsing(parser, MALFORMED);
        char text[CW_HELLO_NAME] = {0};
        if (parser->state == PARSING) read_bytes(parser, (uint8_t *)text, count);
        if (parser->state == PARSING && is_host_name(text, count)) memcpy(name, text, count + 1);
        return;
    }
}

static void read_hello(hello_parser *parser, char *name) {
    if (read_number(parser, 1) != CLIENT_HELLO) stop_parsing(parser, MALFORMED);
    parser->message = read_number(parser, 3);

    read_bytes(parser, NULL, 2 + 32);                    // version and random
    read_bytes(parser, NULL, read_number(parser, 1));    // session id
    read_bytes(parser, NULL, read_number(parser, 2));    // ciphers
    read_bytes(parser, NULL, read_number(parser, 1));    // compression
    if (parser->state != PARSING || parser->message == 0) return;

    size_t left = read_number(parser, 2);
    if (left > parser->message) stop_parsing(parser, MALFORMED);
    while (left > 0 && parser->state == PARSING) {
        size_t kind = read_number(parser, 2);
        size_t size = read_number(parser, 2);
        if (parser->state != PARSING) return;
        if (size + 4 > left) stop_parsing(parser, MALFORMED);
        if (kind == SERVER_NAME) {
            read_server_name(parser, size, name);
            return;
        }
        read_bytes(parser, NULL, size);
        left -= size + 4;
    }
}

int cw_hello_read_server_name(const uint8_t *bytes, size_t count, char name[CW_HELLO_NAME]) {
    bool all = count >= CW_HELLO_MAX;
    hello_parser parser = {.bytes = bytes, .count = all ? CW_HELLO_MAX : count, .message = 4};
    name[0] = 0;
    read_hello(&parser, name);
    if (parser.state == MALFORMED) return CW_E_HELLO;
    return parser.state == INCOMPLETE && !all ? 0 : 1;
}
