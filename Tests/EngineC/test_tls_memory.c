// SPDX-License-Identifier: MIT
// With pages of 16 KiB, returning the memory of OpenSSL's freed buffers leaves the others intact.
#include <openssl/crypto.h>

#include "check.h"
#include "core/tls_memory.h"

enum { PAGE = 16 * 1024, BUFFERS = 16, MARK = 0x5a };

static size_t returned;

int getpagesize(void) { return PAGE; }

// Like the kernel, it rounds the length up.
int madvise(void *start, size_t length, int advice) {
    (void)advice;
    memset(start, 0, (length + PAGE - 1) / PAGE * PAGE);
    returned += length;
    return 0;
}

static void free_every_other(size_t size) {
    uint8_t *buffers[BUFFERS];
    for (int i = 0; i < BUFFERS; i++) buffers[i] = memset(OPENSSL_malloc(size), MARK, size);
    for (int i = 0; i < BUFFERS; i += 2) OPENSSL_free(buffers[i]);
    cuv_tls_memory_trim();

    for (int i = 1; i < BUFFERS; i += 2) {
        for (size_t at = 0; at < size; at++) CHECK_EQUAL(buffers[i][at], MARK);
        OPENSSL_free(buffers[i]);
    }
}

int main(void) {
    cuv_tls_memory_prepare();
    free_every_other(4096);
    free_every_other(17 * 1024);
    CHECK(returned > 0);
    return 0;
}
