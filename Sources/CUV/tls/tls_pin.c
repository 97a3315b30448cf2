// SPDX-License-Identifier: MIT
// Public key pinning. The check replaces OpenSSL's verification of the chain, so it runs inside the handshake, before
// any payload or client certificate is sent. A resumed session skips it, but a context resumes only its own sessions,
// and its pins never change. Any thread.
#include <openssl/sha.h>
#include <openssl/ssl.h>
#include <stdio.h>
#include <string.h>

#include "tls_stream.h"

static bool write_pin(const X509 *certificate, char out[CUV_TLS_PIN_SIZE]) {
    static const char prefix[] = "sha256//";
    unsigned char *key = NULL;
    unsigned char digest[SHA256_DIGEST_LENGTH];
    int count = certificate ? i2d_X509_PUBKEY(X509_get_X509_PUBKEY(certificate), &key) : 0;
    bool is_hashed = count > 0 && SHA256(key, (size_t)count, digest);
    OPENSSL_free(key);
    if (!is_hashed) return false;

    memcpy(out, prefix, sizeof prefix);
    EVP_EncodeBlock((unsigned char *)out + sizeof prefix - 1, digest, sizeof digest);
    return true;
}

bool cuv_tls_context_pin(const cuv_tls_context *context, char out[CUV_TLS_PIN_SIZE]) {
    return write_pin(context->certificate, out);
}

static int verify_pinned_server(X509_STORE_CTX *verification, void *ctx) {
    const cuv_tls_context *context = ctx;
    char pin[CUV_TLS_PIN_SIZE] = "";
    if (write_pin(X509_STORE_CTX_get0_cert(verification), pin) && strstr(context->pins, pin)) {
        return context->trusts_pins_alone || X509_verify_cert(verification) == 1;
    }

    X509_STORE_CTX_set_error(verification, X509_V_ERR_APPLICATION_VERIFICATION);
    tls_record_certificate(verification);
    const SSL *ssl = X509_STORE_CTX_get_ex_data(verification, SSL_get_ex_data_X509_STORE_CTX_idx());
    const tls_stream *tls = SSL_get_app_data(ssl);
    if (tls->rejection) {
        memcpy(tls->rejection->pin, pin, sizeof pin);
        snprintf(tls->rejection->expected_pins, sizeof tls->rejection->expected_pins, "%s", context->pins);
    }
    return 0;
}

bool cuv_tls_require_pins(cuv_tls_context *context, const cuv_tls_config *config) {
    context->pins = strdup(config->pins);
    context->trusts_pins_alone = !config->authorities || config->unchecked;
    SSL_CTX_set_cert_verify_callback(context->raw, verify_pinned_server, context);
    return context->pins != NULL;
}
