// SPDX-License-Identifier: MIT
// The system's libzstd, found by pkg-config, as the functions of a cuv_codec (cuv_resume.h).
// Only PikoApp may import it, so that the SDK does not need the library.
#include <stdlib.h>
#include <string.h>
#include <zstd.h>

enum { CZSTD_LEVEL = 3 };

typedef struct czstd_contexts {
    ZSTD_CCtx *compression;
    ZSTD_DCtx *decompression;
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
    *both = (czstd_contexts){ZSTD_createCCtx(), ZSTD_createDCtx()};
    if (both->compression && both->decompression) return both;
    czstd_destroy(both);
    return NULL;
}

static inline size_t czstd_compress(void *context, const void *bytes, size_t count, void *out, size_t room) {
    size_t size = ZSTD_compressCCtx(((czstd_contexts *)context)->compression, out, room, bytes, count, CZSTD_LEVEL);
    return ZSTD_isError(size) ? 0 : size;
}

static inline size_t czstd_decompress(void *context, const void *bytes, size_t count, void *out, size_t room) {
    // Exactly one frame of RFC 8878, so that a peer cannot reach the library's decoders of legacy formats.
    if (count < 4 || memcmp(bytes, "\x28\xb5\x2f\xfd", 4) != 0) return 0;
    if (ZSTD_findFrameCompressedSize(bytes, count) != count) return 0;

    size_t size = ZSTD_decompressDCtx(((czstd_contexts *)context)->decompression, out, room, bytes, count);
    return ZSTD_isError(size) ? 0 : size;
}
