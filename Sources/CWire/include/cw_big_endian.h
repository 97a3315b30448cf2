// SPDX-License-Identifier: MIT
// Reads and writes integers in network byte order (big endian).
#ifndef CW_BIG_ENDIAN_H
#define CW_BIG_ENDIAN_H

#include <stddef.h>
#include <stdint.h>

static inline uint16_t read16(const uint8_t *bytes) { return (uint16_t)(bytes[0] << 8 | bytes[1]); }
static inline uint32_t read32(const uint8_t *bytes) { return (uint32_t)read16(bytes) << 16 | read16(bytes + 2); }

static inline void write16(uint8_t *out, uint16_t value) {
    out[0] = (uint8_t)(value >> 8);
    out[1] = (uint8_t)value;
}

static inline void write32(uint8_t *out, uint32_t value) {
    write16(out, (uint16_t)(value >> 16));
    write16(out + 2, (uint16_t)value);
}

static inline uint64_t read_be(const uint8_t *bytes, size_t count) {
    uint64_t value = 0;
    for (size_t i = 0; i < count; i++) value = value << 8 | bytes[i];
    return value;
}

static inline void write_be(uint8_t *out, size_t count, uint64_t value) {
    for (size_t i = count; i-- > 0; value >>= 8) out[i] = (uint8_t)value;
}

#endif
