// SPDX-License-Identifier: MIT
// The system's libzstd, found by pkg-config, as the functions of a cuv_codec (cuv_resume.h).
// Only PikoApp may import it, so that the SDK does not need the library.
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <zstd.h>

enum { CZSTD_FAST = 3, CZSTD_THOROUGH = 6, CZSTD_NS_PER_BYTE = 80, CZSTD_BURST_NS = 200000000 };

typedef struct czstd_contexts {
    ZSTD_CCtx *compression;
    ZSTD_DCtx *decompression;
    long long drained_ns;   // when the leaky bucket of czstd_level is empty
} czstd_contexts;

static inline void czstd_destroy(void *context) {
    czstd_contexts *both = context;
    ZSTD_freeCCtx(both->compression);
    ZSTD_freeDCtx(both->decompression);
    free(both);
}

static inline void *czstd_create(void) {
    czstd_contexts *both = malloc(sizeof *both);
    if (!both) return NULL;
    *both = (czstd_contexts){ZSTD_createCCtx(), ZSTD_createDCtx(), 0};
    if (both->compression && both->decompression) return both;
    czstd_destroy(both);
    return NULL;
}

// The thorough level saves 6 % more at three times the CPU. That pays while the link is the limit, so a loop uses it up
// to 12 MB/s.
static inline int czstd_level(czstd_contexts *both, size_t count) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    long long now = time.tv_sec * 1000000000LL + time.tv_nsec;

    long long backlog = both->drained_ns > now ? both->drained_ns - now : 0;
    if (backlog < 2 * CZSTD_BURST_NS) both->drained_ns = now + backlog + (long long)count * CZSTD_NS_PER_BYTE;
    return backlog < CZSTD_BURST_NS ? CZSTD_THOROUGH : CZSTD_FAST;
}

static inline size_t czstd_compress(void *context, const void *bytes, size_t count, void *out, size_t room) {
    czstd_contexts *both = context;
    size_t size = ZSTD_compressCCtx(both->compression, out, room, bytes, count, czstd_level(both, count));
    return ZSTD_isError(size) ? 0 : size;
}

static inline size_t czstd_decompress(void *context, const void *bytes, size_t count, void *out, size_t room) {
    // Exactly one frame of RFC 8878, so that a peer cannot reach the library's decoders of legacy formats.
    if (count < 4 || memcmp(bytes, "\x28\xb5\x2f\xfd", 4) != 0) return 0;
    if (ZSTD_findFrameCompressedSize(bytes, count) != count) return 0;

    size_t size = ZSTD_decompressDCtx(((czstd_contexts *)context)->decompression, out, room, bytes, count);
    return ZSTD_isError(size) ? 0 : size;
}
