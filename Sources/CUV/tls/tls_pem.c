// SPDX-License-Identifier: MIT
// Reads certificates and keys in PEM form for tls_context.c, fast enough for thousands of them. OpenSSL 3.0 needs 2 ms
// to create a key decoder, and 0.4 ms to parse a certificate. So all keys share one decoder, and CA certificates, which
// many chains repeat, are cached. Any thread.
#include <openssl/decoder.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <pthread.h>
#include <string.h>

#include "tls_context.h"

BIO *cuv_tls_open_pem(const char *path) {
    BIO *file = BIO_new_file(path, "r");
    unsigned char pair[2];
    bool has_pair = file && BIO_read(file, pair, 2) == 2;
    bool is_big_endian = has_pair && memcmp(pair, "\xFE\xFF", 2) == 0;
    if (!is_big_endian && !(has_pair && memcmp(pair, "\xFF\xFE", 2) == 0)) {
        if (file) (void)BIO_reset(file);
        return file;
    }

    // PEM is ASCII. Other characters are in comments, or are the marks of files that were concatenated.
    BIO *text = BIO_new(BIO_s_mem());
    if (text) BIO_set_mem_eof_return(text, 0);
    while (text && BIO_read(file, pair, 2) == 2) {
        unsigned char low = pair[is_big_endian], high = pair[!is_big_endian];
        if (high == 0 && low < 0x80) BIO_write(text, &low, 1);
    }
    BIO_free(file);
    return text;
}

// MARK: Certificates

enum { ISSUERS = 16 };   // size of the cache of CA certificates

typedef struct cached_issuer {
    X509 *certificate;   // NULL: the slot is free
    unsigned char *der;
    long count;
} cached_issuer;

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static cached_issuer issuers[ISSUERS];
static unsigned int next_issuer;

// Returns a reference to the certificate with this encoding, or NULL if it is not known.
static X509 *find_cached_issuer(const unsigned char *der, long count) {
    X509 *found = NULL;
    pthread_mutex_lock(&lock);
    for (const cached_issuer *known = issuers; known < issuers + ISSUERS && !found; known++) {
        if (known->count == count && memcmp(known->der, der, (size_t)count) == 0) found = known->certificate;
    }
    if (found) X509_up_ref(found);
    pthread_mutex_unlock(&lock);
    return found;
}

// Replaces the oldest issuer. Takes ownership of the encoding.
static void cache_issuer(X509 *certificate, unsigned char *der, long count) {
    pthread_mutex_lock(&lock);
    cached_issuer *slot = &issuers[next_issuer++ % ISSUERS];
    X509_free(slot->certificate);
    OPENSSL_free(slot->der);
    X509_up_ref(certificate);
    *slot = (cached_issuer){certificate, der, count};
    pthread_mutex_unlock(&lock);
}

// Returns NULL with OpenSSL's error if there is no other certificate, or if it cannot be read.
static X509 *read_next_certificate(BIO *file) {
    unsigned char *der = NULL;
    long count = 0;
    if (PEM_bytes_read_bio(&der, &count, NULL, PEM_STRING_X509, file, NULL, NULL) != 1) return NULL;

    X509 *certificate = find_cached_issuer(der, count);
    if (!certificate) {
        const unsigned char *at = der;
        certificate = d2i_X509(NULL, &at, count);
        if (certificate && X509_check_ca(certificate) > 0) {
            cache_issuer(certificate, der, count);
            return certificate;
        }
    }
    OPENSSL_free(der);
    return certificate;
}

STACK_OF(X509) *cuv_tls_read_certificates(BIO *file) {
    STACK_OF(X509) *all = sk_X509_new_null();
    X509 *next;
    while (file && (next = read_next_certificate(file)) != NULL) sk_X509_push(all, next);

    unsigned long error = ERR_peek_last_error();
    bool ended = ERR_GET_LIB(error) == ERR_LIB_PEM && ERR_GET_REASON(error) == PEM_R_NO_START_LINE;
    if (sk_X509_num(all) > 0 && ended) {
        ERR_clear_error();
        return all;
    }
    sk_X509_pop_free(all, X509_free);
    return NULL;
}

// MARK: Keys

// Reads a key of any type. Returns NULL with OpenSSL's error if it cannot.
static EVP_PKEY *decode_key(const unsigned char *der, size_t count) {
    static pthread_mutex_t turn = PTHREAD_MUTEX_INITIALIZER;
    static OSSL_DECODER_CTX *decoder;
    static EVP_PKEY *key;   // where the decoder puts its result
    pthread_mutex_lock(&turn);
    if (!decoder) decoder = OSSL_DECODER_CTX_new_for_pkey(&key, "DER", NULL, NULL, EVP_PKEY_KEYPAIR, NULL, NULL);
    EVP_PKEY *result = decoder && OSSL_DECODER_from_data(decoder, &der, &count) == 1 ? key : NULL;
    if (!result) EVP_PKEY_free(key);
    key = NULL;
    pthread_mutex_unlock(&turn);
    return result;
}

// OpenSSL calls this for an encrypted key. Records that, and returns no passphrase.
static int refuse_passphrase(char *out, int size, int writing, void *ctx) {
    (void)out, (void)size, (void)writing;
    *(bool *)ctx = true;
    return -1;
}

EVP_PKEY *cuv_tls_read_key(BIO *file, bool *encrypted) {
    unsigned char *der = NULL;
    char *name = NULL;
    long count = 0;
    *encrypted = false;
    if (!file || PEM_bytes_read_bio(&der, &count, &name, PEM_STRING_EVP_PKEY, file, refuse_passphrase, encrypted) != 1)
        return NULL;

    *encrypted = strcmp(name, PEM_STRING_PKCS8) == 0;
    EVP_PKEY *key = *encrypted ? NULL : decode_key(der, (size_t)count);
    OPENSSL_free(name);
    OPENSSL_clear_free(der, (size_t)count);
    return key;
}
