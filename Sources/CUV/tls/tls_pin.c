// SPDX-License-Identifier: MIT
// Public key pinning. The check replaces OpenSSL's verification of the chain, so it runs inside the handshake, before
// any payload or client certificate is sent. A resumed session skips it, but a context resumes only its own sessions,
// and its pins never change. Any thread.
#include <openssl/ssl.h>
#include <stdio.h>
#include <string.h>

#include "tls_stream.h"

bool cuv_tls_context_pin(const cuv_tls_context *context, char out[CUV_TLS_PIN_SIZE]) {
    return tls_write_pin(context->certificate, out);
}

static int verify_pinned_server(X509_STORE_CTX *verification, void *ctx) {
    const cuv_tls_context *context = ctx;
    char pin[CUV_TLS_PIN_SIZE] = "";
    if (tls_write_pin(X509_STORE_CTX_get0_cert(verification), pin) && strstr(context->pins, pin)) {
        return context->trusts_pins_alone || X509_verify_cert(verification) == 1;
    }

    X509_STORE_CTX_set_error(verification, X509_V_ERR_APPLICATION_VERIFICATION);
    tls_record_certificate(verification);
    const SSL *ssl = X509_STORE_CTX_get_ex_data(verification, SSL_get_ex_data_X509_STORE_CTX_idx());
    const tls_stream *tls = SSL_get_app_data(ssl);
    if (tls->rejection) {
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
