// SPDX-License-Identifier: MIT
// Shrinks a ClientHello to one packet, for firewalls that read no more than that. A post-quantum key share, which
// OpenSSL 3.5 sends by default, takes 1,216 bytes. Any thread.
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <stdio.h>
#include <string.h>

#include "cw_big_endian.h"
#include "tls_stream.h"

enum {
    PACKET = 1200,             // TCP's payload with IPv6's minimum MTU
    MAX_TICKET = 512,          // a longer one contains the client's certificate
    FIRST_LARGE_GROUP = 256,   // the ids of elliptic curves are lower
    MAX_GROUPS = 64,
};

typedef struct client_hello {
    size_t size;
    uint16_t groups[MAX_GROUPS];
    size_t group_count;
    uint16_t curve;   // the first of them that is an elliptic curve; 0: none
} client_hello;

// Removes `count` bytes from the front, or all if there are fewer.
static cuv_span take(cuv_span *rest, size_t count) {
    cuv_span front = {rest->bytes, cuv_smaller(count, rest->count)};
    *rest = (cuv_span){rest->bytes + front.count, rest->count - front.count};
    return front;
}

static uint16_t take_number(cuv_span *rest, size_t width) {
    cuv_span digits = take(rest, width);
    return (uint16_t)read_be(digits.bytes, digits.count);
}

static cuv_span take_vector(cuv_span *rest, size_t width) { return take(rest, take_number(rest, width)); }

// RFC 8446 4.1.2.
static cuv_span find_groups(cuv_span record) {
    take(&record, SSL3_RT_HEADER_LENGTH + SSL3_HM_HEADER_LENGTH + 2 + SSL3_RANDOM_SIZE);
    take_vector(&record, 1);   // session id
    take_vector(&record, 2);   // cipher suites
    take_vector(&record, 1);   // compression methods

    cuv_span extensions = take_vector(&record, 2);
    while (extensions.count > 0) {
        uint16_t type = take_number(&extensions, 2);
        cuv_span value = take_vector(&extensions, 2);
        if (type == TLSEXT_TYPE_supported_groups) return take_vector(&value, 2);
    }
    return extensions;
}

// The groups come from OpenSSL's defaults or the machine's openssl.cnf, and no function returns them. So this writes a
// ClientHello to memory. Returns zeros when out of memory.
static client_hello sample_hello(const cuv_tls_context *context) {
    client_hello hello = {0};
    SSL *ssl = SSL_new(context->raw);
    if (ssl) SSL_set_bio(ssl, BIO_new(BIO_s_mem()), BIO_new(BIO_s_mem()));

    if (ssl && SSL_get_error(ssl, SSL_connect(ssl)) == SSL_ERROR_WANT_READ) {
        char *bytes;
        hello.size = (size_t)BIO_get_mem_data(SSL_get_wbio(ssl), &bytes);
        cuv_span groups = find_groups((cuv_span){(const uint8_t *)bytes, hello.size});
        while (groups.count > 0 && hello.group_count < MAX_GROUPS) {
            uint16_t group = take_number(&groups, 2);
            hello.groups[hello.group_count++] = group;
            if (!hello.curve && group < FIRST_LARGE_GROUP) hello.curve = group;
        }
    }

    SSL_free(ssl);
    ERR_clear_error();
    return hello;
}

bool cuv_tls_has_large_hello(const cuv_tls_context *context) {
    client_hello hello = sample_hello(context);
    return hello.size > PACKET && hello.curve != 0;
}

static void append_group(char *list, size_t room, SSL *ssl, uint16_t group, const char *mark) {
    const char *name = SSL_group_to_name(ssl, TLSEXT_nid_unknown | group);
    size_t used = strlen(list);
    if (name) snprintf(list + used, room - used, "%s%s%s", used > 0 ? ":" : "", mark, name);
}

void tls_shrink_hello(tls_stream *tls) {
    client_hello hello = sample_hello(tls->context);
    if (!hello.curve) return;

    // Since OpenSSL 3.5, a star selects the key share, so the order stays. Before, the first group has it.
    bool has_star = OpenSSL_version_num() >= 0x30500000;
    char list[MAX_GROUPS * 32] = "";
    if (!has_star) append_group(list, sizeof list, tls->ssl, hello.curve, "");
    for (size_t i = 0; i < hello.group_count; i++) {
        bool is_curve = hello.groups[i] == hello.curve;
        if (has_star || !is_curve) append_group(list, sizeof list, tls->ssl, hello.groups[i], is_curve ? "*" : "");
    }
    SSL_set1_groups_list(tls->ssl, list);

    const unsigned char *ticket;
    size_t ticket_size = 0;
    if (SSL_get_session(tls->ssl)) SSL_SESSION_get0_ticket(SSL_get_session(tls->ssl), &ticket, &ticket_size);
    if (ticket_size > MAX_TICKET) SSL_set_session(tls->ssl, NULL);
    ERR_clear_error();
}
