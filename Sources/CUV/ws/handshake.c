// SPDX-License-Identifier: MIT
// Creates the key and the accept value of the WebSocket opening handshake, and random bytes. Stateless. Any thread.
// Does not parse HTTP: Swift handles the upgrade request and response.
#include "CUV.h"

#include <errno.h>
#include <openssl/evp.h>
#include <pthread.h>
#include <string.h>
#include <sys/random.h>
#include <unistd.h>

static const char accept_guid[] = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

int cuv_random(void *out, size_t count) {
    enum { MAX_ENTROPY = 256 };   // of one call
    for (size_t done = 0; done < count; done += MAX_ENTROPY) {
        size_t part = count - done < MAX_ENTROPY ? count - done : MAX_ENTROPY;
        if (getentropy((uint8_t *)out + done, part) < 0) return -errno;
    }
    return 0;
}

int cuv_ws_make_key(char out[CUV_WS_KEY_SIZE + 1]) {
    uint8_t nonce[16];
    int status = cuv_random(nonce, sizeof nonce);
    if (status < 0) return status;
    EVP_EncodeBlock((unsigned char *)out, nonce, sizeof nonce);
    return 0;
}

// With EVP_sha1(), OpenSSL would look up the algorithm for each digest, which costs more than the digest.
static EVP_MD *sha1;
static void fetch_sha1(void) { sha1 = EVP_MD_fetch(NULL, "SHA1", NULL); }

int cuv_ws_accept_for(const uint8_t *key, size_t count, char out[CUV_WS_ACCEPT_SIZE + 1]) {
    uint8_t text[128];
    const size_t guid = sizeof accept_guid - 1;
    if (count > sizeof text - guid) return CUV_E_PROTOCOL;
    memcpy(text, key, count);
    memcpy(text + count, accept_guid, guid);
    uint8_t digest[EVP_MAX_MD_SIZE];
    unsigned int length = 0;
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, fetch_sha1);
    if (!sha1 || !EVP_Digest(text, count + guid, digest, &length, sha1, NULL)) return CUV_E_PROTOCOL;
    EVP_EncodeBlock((unsigned char *)out, digest, (int)length);
    return 0;
}
