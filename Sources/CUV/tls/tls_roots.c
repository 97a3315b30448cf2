// SPDX-License-Identifier: MIT
// The system's CAs. Parsing all of them costs more than the rest of a start, and a handshake needs one. So only their
// subjects are hashed in advance, and OpenSSL asks for a certificate by its subject. The hashed directory would do the
// same, but many images lack it, and it can differ from the bundle. Any thread.
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "system/system.h"
#include "tls_context.h"

enum {
    MAX_BUNDLE = 16 << 20,
    MAX_START = 1024,   // bytes of a certificate within which its subject must end
};

typedef struct root {
    uint32_t subject;    // its hash
    const char *pem;     // in the bundle's text
    X509 *certificate;   // NULL until it is needed
} root;

typedef struct bundle {
    pthread_mutex_t lock;
    char *text;
    size_t count;
    root roots[];
} bundle;

static const char begin_any[] = "-----BEGIN ", begin_certificate[] = "-----BEGIN CERTIFICATE-----";

// Names are equal whatever their case, spaces and string types (RFC 5280 7.1), so only ASCII letters and digits count.
// Never returns 0. OpenSSL's canonical form would cost 100,000 instructions.
static uint32_t hash_name(const uint8_t *der, long count) {
    const uint8_t *end = der + count;
    uint32_t hash = 1;
    while (der < end) {
        long length;
        int tag, class, form = ASN1_get_object(&der, &length, &tag, &class, end - der);
        if (form & 0x80) break;
        if (form & V_ASN1_CONSTRUCTED) continue;

        long width = tag == V_ASN1_UNIVERSALSTRING ? 4 : tag == V_ASN1_BMPSTRING ? 2 : 1;
        for (long at = 0; tag != V_ASN1_OBJECT && at + width <= length; at += width) {
            uint32_t code = 0;
            for (long i = 0; i < width; i++) code = code << 8 | der[at + i];
            if (code - 'A' < 26) code += 'a' - 'A';
            if (code - 'a' < 26 || code - '0' < 10) hash += 2 * code * code * code;
        }
        der += length;
    }
    return hash;
}

// The subject follows the optional version and four more fields of the TBSCertificate (RFC 5280 4.1). Returns its hash,
// or 0 if it does not end within these bytes.
static uint32_t subject_in(const uint8_t *der, long count) {
    const uint8_t *end = der + count;
    long length;
    int tag, class;
    for (int outer = 0; outer < 2; outer++) {
        const uint8_t *before = der;
        ASN1_get_object(&der, &length, &tag, &class, end - der);  // reports that the content is cut off
        if (der == before || tag != V_ASN1_SEQUENCE) return 0;
    }
    for (int field = 0; field < 5; field += class == V_ASN1_UNIVERSAL) {
        if (der >= end || ASN1_get_object(&der, &length, &tag, &class, end - der) & 0x80) return 0;
        der += length;
    }
    return hash_name(der - length, length);
}

// Decodes lines of base64 until they contain the subject. Most subjects end within the first six.
static uint32_t subject_of(const char *line) {
    uint8_t der[MAX_START];
    size_t count = 0;
    for (size_t wanted = 288; wanted <= MAX_START; wanted += 288) {
        while (count < wanted) {
            line += strspn(line, "\r\n");
            size_t length = strcspn(line, "\r\n");
            if (*line == '-' || length == 0 || count + length > sizeof der) break;
            int decoded = EVP_DecodeBlock(der + count, (const uint8_t *)line, (int)length);
            if (decoded < 0) return 0;
            count += (size_t)decoded;
            line += length;
        }
        uint32_t subject = subject_in(der, (long)count);
        if (subject) return subject;
    }
    return 0;
}

static char *read_text(const char *path) {
    struct stat status;
    if (stat(path, &status) < 0 || !S_ISREG(status.st_mode) || status.st_size > MAX_BUNDLE) return NULL;
    FILE *file = fopen(path, "re");
    char *text = file ? malloc((size_t)status.st_size + 1) : NULL;
    if (text) text[fread(text, 1, (size_t)status.st_size, file)] = 0;
    if (file) fclose(file);
    return text;
}

static void free_bundle(bundle *all) {
    if (!all) return;
    for (size_t i = 0; i < all->count; i++) X509_free(all->roots[i].certificate);
    pthread_mutex_destroy(&all->lock);
    free(all->text);
    free(all);
}

// Returns NULL unless the file has ordinary certificates and nothing else, such as a CRL or trust settings.
static bundle *index_bundle(const char *path) {
    char *text = read_text(path);
    size_t count = 0;
    for (const char *at = text; at && (at = strstr(at, begin_any)); at++) count++;
    bundle *all = count > 0 ? calloc(1, sizeof *all + count * sizeof(root)) : NULL;
    if (!all) {
        free(text);
        return NULL;
    }

    pthread_mutex_init(&all->lock, NULL);
    all->text = text;
    for (const char *at = text; (at = strstr(at, begin_any)); at++) {
        // A line that is commented out begins no certificate.
        bool is_ordinary = (at == text || at[-1] == '\n') && !strncmp(at, begin_certificate, strlen(begin_certificate));
        uint32_t subject = is_ordinary ? subject_of(at + strlen(begin_certificate)) : 0;
        if (!subject) {
            free_bundle(all);
            return NULL;
        }
        all->roots[all->count++] = (root){.subject = subject, .pem = at};
    }
    return all;
}

static X509 *parse_root(const root *entry) {
    BIO *text = BIO_new_mem_buf(entry->pem, -1);
    char no_passphrase[] = "";
    X509 *certificate = text ? PEM_read_bio_X509(text, NULL, NULL, no_passphrase) : NULL;
    BIO_free(text);
    return certificate;
}

// Adds all certificates with this subject to the store, where OpenSSL chooses among them.
static int find_by_subject(X509_LOOKUP *lookup, X509_LOOKUP_TYPE type, const X509_NAME *name, X509_OBJECT *found) {
    const uint8_t *der;
    size_t count;
    if (type != X509_LU_X509 || X509_NAME_get0_der(name, &der, &count) != 1) return 0;
    uint32_t subject = hash_name(der, (long)count);
    bundle *all = X509_LOOKUP_get_method_data(lookup);
    X509 *match = NULL;

    pthread_mutex_lock(&all->lock);
    for (root *entry = all->roots; entry < all->roots + all->count; entry++) {
        if (entry->subject != subject) continue;
        if (!entry->certificate) entry->certificate = parse_root(entry);
        if (!entry->certificate || X509_NAME_cmp(X509_get_subject_name(entry->certificate), name) != 0) continue;
        if (X509_STORE_add_cert(X509_LOOKUP_get_store(lookup), entry->certificate) == 1 && !match)
            match = entry->certificate;
    }
    pthread_mutex_unlock(&all->lock);

    if (!match || X509_OBJECT_set1_X509(found, match) != 1) return 0;
    X509_free(match);  // OpenSSL expects a borrowed reference
    return 1;
}

static void free_lookup(X509_LOOKUP *lookup) { free_bundle(X509_LOOKUP_get_method_data(lookup)); }

static X509_LOOKUP_METHOD *method;

static void create_method(void) {
    method = X509_LOOKUP_meth_new("indexed bundle");
    if (!method) return;
    X509_LOOKUP_meth_set_get_by_subject(method, find_by_subject);
    X509_LOOKUP_meth_set_free(method, free_lookup);
}

static bool use_indexed_bundle(SSL_CTX *raw, const char *path) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, create_method);
    bundle *all = method ? index_bundle(path) : NULL;
    X509_LOOKUP *lookup = all ? X509_STORE_add_lookup(SSL_CTX_get_cert_store(raw), method) : NULL;
    ERR_clear_error();
    if (lookup) X509_LOOKUP_set_method_data(lookup, all);
    else free_bundle(all);
    return lookup != NULL;
}

bool cuv_tls_use_system_roots(SSL_CTX *raw) {
    const char *chosen = getenv("SSL_CERT_FILE");
    if (chosen && use_indexed_bundle(raw, chosen))
        return SSL_CTX_set_default_verify_dir(raw) == 1 && SSL_CTX_set_default_verify_store(raw) == 1;

    for (const char *const *path = cuv_ca_bundle_paths; *path && !chosen && !getenv("SSL_CERT_DIR"); path++) {
        if (access(*path, R_OK) != 0) continue;
        if (use_indexed_bundle(raw, *path) || SSL_CTX_load_verify_file(raw, *path) == 1) return true;
    }
    ERR_clear_error();
    return SSL_CTX_set_default_verify_paths(raw) == 1;
}
