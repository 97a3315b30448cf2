// SPDX-License-Identifier: MIT
// Records what a client has received in a handshake that it rejects, because OpenSSL keeps only an error code. A
// successful handshake allocates nothing here. Loop thread only.
#include <arpa/inet.h>
#include <openssl/sha.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "tls_stream.h"

// Returns NULL if there is a record already, or no memory.
static cuv_tls_rejection *begin_record(tls_stream *tls) {
    if (tls->rejection) return NULL;
    tls->rejection = calloc(1, sizeof *tls->rejection);
    return tls->rejection;
}

void tls_record_plain_text(tls_stream *tls) {
    // The type of a TLS record is a control character.
    size_t count = 0;
    while (count < tls->in.count && count < sizeof tls->rejection->first_line - 1 && tls->in.bytes[count] >= ' ') {
        count++;
    }

    cuv_tls_rejection *record = count > 0 ? begin_record(tls) : NULL;
    if (record) memcpy(record->first_line, tls->in.bytes, count);
}

// `out` is zeroed.
static void print_name(const X509_NAME *name, char *out, size_t size) {
    BIO *text = BIO_new(BIO_s_mem());
    if (text && X509_NAME_print_ex(text, name, 0, XN_FLAG_RFC2253) > 0) BIO_read(text, out, (int)size - 1);
    BIO_free(text);
}

static void append_element(char *list, size_t size, const char *text, int length) {
    size_t used = strlen(list);
    snprintf(list + used, size - used, "%s%.*s", used > 0 ? "," : "", length, text);
}

static void print_alternative_names(const X509 *certificate, char *out, size_t size) {
    GENERAL_NAMES *names = X509_get_ext_d2i(certificate, NID_subject_alt_name, NULL, NULL);
    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++) {
        int type;
        const ASN1_STRING *value = GENERAL_NAME_get0_value(sk_GENERAL_NAME_value(names, i), &type);
        if (type != GEN_DNS && type != GEN_IPADD) continue;

        const char *bytes = (const char *)ASN1_STRING_get0_data(value);
        int length = ASN1_STRING_length(value);
        char address[INET6_ADDRSTRLEN];
        if (type == GEN_DNS) {
            if (length > 0) append_element(out, size, bytes, length);
        } else if (length == 4 || length == 16) {
            if (!inet_ntop(length == 4 ? AF_INET : AF_INET6, bytes, address, sizeof address)) continue;
            append_element(out, size, address, sizeof address);
        }
    }
    GENERAL_NAMES_free(names);
}

// Verification stops at an unknown issuer, before it compares the name. `expected` may be "NAME/ADDRESS".
static bool matches_name(X509 *certificate, const char *expected) {
    size_t length = strcspn(expected, "/");
    const char *address = expected[length] ? expected + length + 1 : expected;
    unsigned flags = expected[length] ? 0 : X509_CHECK_FLAG_NEVER_CHECK_SUBJECT;
    return X509_check_host(certificate, expected, length, flags, NULL) == 1 ||
           X509_check_ip_asc(certificate, address, 0) == 1;
}

bool tls_write_pin(const X509 *certificate, char out[CUV_TLS_PIN_SIZE]) {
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

void tls_record_certificate(X509_STORE_CTX *verification) {
    SSL *ssl = X509_STORE_CTX_get_ex_data(verification, SSL_get_ex_data_X509_STORE_CTX_idx());
    X509 *certificate = X509_STORE_CTX_get0_cert(verification);
    if (!ssl || !certificate || SSL_get_verify_mode(ssl) == SSL_VERIFY_NONE) return;

    tls_stream *tls = SSL_get_app_data(ssl);
    cuv_tls_rejection *record = begin_record(tls);
    if (!record) return;
    (void)tls_write_pin(certificate, record->pin);

    // Any certificate of the chain may have expired, even the root in this machine's CA bundle.
    bool is_date = cuv_error_cause(CUV_E_CERTIFICATE - X509_STORE_CTX_get_error(verification)) == CUV_CAUSE_DATE;
    X509 *failing = X509_STORE_CTX_get_current_cert(verification);
    if (is_date && failing) certificate = failing;

    // Depth 0 is the server's own certificate, even if the CA bundle has a copy.
    int depth = X509_STORE_CTX_get_error_depth(verification);
    record->is_local = is_date && depth > 0 && depth >= X509_STORE_CTX_get_num_untrusted(verification);

    struct tm end;
    if (is_date && ASN1_TIME_to_tm(X509_get0_notAfter(certificate), &end)) {
        snprintf(record->expiry, sizeof record->expiry, "%04d-%02d-%02dT%02d:%02d:%02dZ", end.tm_year + 1900,
                 end.tm_mon + 1, end.tm_mday, end.tm_hour, end.tm_min, end.tm_sec);
    }
    print_name(X509_get_subject_name(certificate), record->subject, sizeof record->subject);
    print_name(X509_get_issuer_name(certificate), record->issuer, sizeof record->issuer);
    print_alternative_names(certificate, record->names, sizeof record->names);
    record->chain_length = sk_X509_num(X509_STORE_CTX_get0_untrusted(verification));
    record->matches_name = matches_name(certificate, tls->name);
    record->self_signed = X509_self_signed(certificate, 0) == 1;
}
