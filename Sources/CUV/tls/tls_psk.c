// SPDX-License-Identifier: MIT
// TLS 1.3 with external pre-shared keys instead of certificates (RFC 8446 2.2). Each handshake also exchanges ephemeral
// keys, so a secret that leaks later does not decrypt recorded connections. Any thread: the keys never change.
#include <openssl/ssl.h>
#include <stdlib.h>
#include <string.h>

#include "cuv_seal.h"
#include "tls_stream.h"

enum { ID_SIZE = 8, KEY_SIZE = 32 };

typedef struct cuv_tls_psk {
    char identity[2 * ID_SIZE + 1];   // hex, and a NUL
    uint8_t key[KEY_SIZE];
} cuv_tls_psk;

// Not by way of the stream: a sample ClientHello has none.
static const cuv_tls_context *context_of(const SSL *ssl) { return SSL_CTX_get_app_data(SSL_get_SSL_CTX(ssl)); }

static unsigned int offer_key(
    SSL *ssl, const char *hint, char *identity, unsigned int identity_size, unsigned char *key, unsigned int key_size) {
    (void)hint;
    const cuv_tls_psk *first = context_of(ssl)->psks;
    if (identity_size < sizeof first->identity || key_size < KEY_SIZE) return 0;

    memcpy(identity, first->identity, sizeof first->identity);
    memcpy(key, first->key, KEY_SIZE);
    return KEY_SIZE;
}

// Without a key, the handshake fails, because the server has no certificate.
static unsigned int find_key(SSL *ssl, const char *identity, unsigned char *key, unsigned int key_size) {
    const cuv_tls_context *context = context_of(ssl);
    for (size_t i = 0; i < context->psk_count && identity && key_size >= KEY_SIZE; i++) {
        if (strcmp(identity, context->psks[i].identity) != 0) continue;
        memcpy(key, context->psks[i].key, KEY_SIZE);
        return KEY_SIZE;
    }
    return 0;
}

static bool derive_key(const uint8_t *secret, cuv_tls_psk *out) {
    uint8_t id[ID_SIZE];
    return cuv_derive(secret, id, 0, "piko node tls id", id, ID_SIZE) == 0 &&
           cuv_derive(secret, id, 0, "piko node tls", out->key, KEY_SIZE) == 0 &&
           OPENSSL_buf2hexstr_ex(out->identity, sizeof out->identity, NULL, id, ID_SIZE, '\0') == 1;
}

bool cuv_tls_use_psks(cuv_tls_context *context, const cuv_tls_config *config) {
    context->psks = calloc(config->secret_count, sizeof *context->psks);
    if (!context->psks) return false;
    context->psk_count = config->secret_count;
    for (size_t i = 0; i < config->secret_count; i++) {
        if (!derive_key(config->secrets + i * CUV_SEAL_SECRET_SIZE, &context->psks[i])) return false;
    }

    SSL_CTX *raw = context->raw;
    SSL_CTX_set_app_data(raw, context);
    SSL_CTX_set_min_proto_version(raw, TLS1_3_VERSION);
    SSL_CTX_set_max_proto_version(raw, TLS1_3_VERSION);
    SSL_CTX_clear_options(raw, SSL_OP_ALLOW_NO_DHE_KEX);
    // A system's openssl.cnf may prefer P-384, which makes a handshake several times as expensive. If OpenSSL lacks one
    // of these groups, the system's list stays.
    SSL_CTX_set1_groups_list(raw, "X25519:P-256");
    if (config->server) {
        // A ticket would outlive the removal of its key.
        SSL_CTX_set_num_tickets(raw, 0);
        SSL_CTX_set_psk_server_callback(raw, find_key);
    } else {
        // The client trusts no CA, so it rejects a server that presents a certificate instead of using the key.
        SSL_CTX_set_verify(raw, SSL_VERIFY_PEER, NULL);
        SSL_CTX_set_psk_client_callback(raw, offer_key);
    }

    // These callbacks bind a key to SHA-256.
    return SSL_CTX_set_ciphersuites(raw, "TLS_AES_128_GCM_SHA256") == 1;
}

void cuv_tls_psks_free(cuv_tls_context *context) {
    if (context->psks) OPENSSL_cleanse(context->psks, context->psk_count * sizeof *context->psks);
    free(context->psks);
}
