// SPDX-License-Identifier: MIT
// Converts OpenSSL's errors to error codes: reasons (SSL_R_..., including alerts of the peer) and results of the
// certificate verification (X509_V_ERR_...). Any thread: OpenSSL has a queue of errors for each thread.
#include "tls_error.h"

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509_vfy.h>
#include <stdio.h>

enum { MOST_REASON = 2999, MOST_VERDICT = 999 };

bool cuv_error_is_tls(int error) {
    bool reason = error <= CUV_E_TLS && error >= CUV_E_TLS - MOST_REASON;
    bool verdict = error <= CUV_E_CERTIFICATE && error >= CUV_E_CERTIFICATE - MOST_VERDICT;
    bool own = error == CUV_E_HANDSHAKE_ENDED || error == CUV_E_NOT_TLS || error == CUV_E_NO_CERTIFICATE;
    return reason || verdict || own || error == CUV_E_PROXY_HEADER;
}

// Returns the first reason that comes from OpenSSL's SSL library, and empties the queue. Errors of its other libraries
// are only details.
static int first_reason(void) {
    int reason = 0;
    for (unsigned long code; (code = ERR_get_error()) != 0;) {
        if (reason == 0 && ERR_GET_LIB(code) == ERR_LIB_SSL) reason = ERR_GET_REASON(code);
    }
    return reason <= MOST_REASON ? reason : 0;
}

int cuv_tls_take_error(const SSL *ssl) {
    int reason = first_reason();
    long verdict = SSL_get_verify_result(ssl);
    if (reason == SSL_R_CERTIFICATE_VERIFY_FAILED && verdict > 0 && verdict <= MOST_VERDICT)
        return CUV_E_CERTIFICATE - (int)verdict;
    return CUV_E_TLS - reason;
}

const char *cuv_tls_words(int error, char *out, size_t size) {
    if (cuv_tls_cause(error) == CUV_CAUSE_OTHER_KEY) return "the peer's public key does not match the pin";
    if (error <= CUV_E_CERTIFICATE) {
        snprintf(out, size, "the peer's certificate: %s", X509_verify_cert_error_string(CUV_E_CERTIFICATE - error));
        return out;
    }
    const char *words = ERR_reason_error_string(ERR_PACK(ERR_LIB_SSL, 0, CUV_E_TLS - error));
    if (error == CUV_E_TLS || !words) snprintf(out, size, "TLS failed");
    else snprintf(out, size, "TLS: %s", words);
    return out;
}

static cuv_cause cause_of_verdict(int verdict) {
    switch (verdict) {
    case X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT:
    case X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY:
    case X509_V_ERR_UNABLE_TO_VERIFY_LEAF_SIGNATURE:
    case X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT:
    case X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN: return CUV_CAUSE_AUTHORITY;
    case X509_V_ERR_HOSTNAME_MISMATCH:
    case X509_V_ERR_IP_ADDRESS_MISMATCH: return CUV_CAUSE_OTHER_NAME;
    case X509_V_ERR_APPLICATION_VERIFICATION: return CUV_CAUSE_OTHER_KEY;
    case X509_V_ERR_CERT_HAS_EXPIRED:
    case X509_V_ERR_CERT_NOT_YET_VALID: return CUV_CAUSE_DATE;
    default: return CUV_CAUSE_OTHER;
    }
}

cuv_cause cuv_tls_cause(int error) {
    if (error <= CUV_E_CERTIFICATE) return cause_of_verdict(CUV_E_CERTIFICATE - error);
    switch (CUV_E_TLS - error) {
    case SSL_R_WRONG_VERSION_NUMBER:
    case SSL_R_HTTP_REQUEST: return CUV_CAUSE_NOT_TLS;
    case SSL_R_TLSV13_ALERT_CERTIFICATE_REQUIRED: return CUV_CAUSE_CLIENT_CERTIFICATE;
    case SSL_R_UNSUPPORTED_PROTOCOL:
    case SSL_R_TLSV1_ALERT_PROTOCOL_VERSION:
    case SSL_R_UNSAFE_LEGACY_RENEGOTIATION_DISABLED: return CUV_CAUSE_OLD_TLS;
    default: return CUV_CAUSE_OTHER;
    }
}
