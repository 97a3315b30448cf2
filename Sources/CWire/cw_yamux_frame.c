// SPDX-License-Identifier: MIT
// Reads and writes the header of a yamux frame (hashicorp yamux spec, "Framing"). Pure functions. Any thread.
// Checks the bytes in order, so a part of a header never gives another error than the complete header. The caller
// checks whether the flags make sense for the stream.
#include "cw_yamux_frame.h"

#include <stdbool.h>

#include "cw_big_endian.h"
#include "cw_error.h"

enum { FLAGS_KNOWN = CW_YAMUX_SYN | CW_YAMUX_ACK | CW_YAMUX_FIN | CW_YAMUX_RST };

/// Ping and GO_AWAY frames belong to the session and must use stream 0. Data and window frames must use another stream.
static int check_stream(uint8_t type, uint32_t stream) {
    bool session = type == CW_YAMUX_PING || type == CW_YAMUX_GO_AWAY;
    return session == (stream == 0) ? 0 : CW_E_YAMUX_STREAM;
}

/// Returns the error that the first `count` bytes of a header already show, or 0.
static int check_part(const uint8_t *bytes, size_t count) {
    if (count > 0 && bytes[0] != 0) return CW_E_YAMUX_VERSION;
    if (count > 1 && bytes[1] > CW_YAMUX_GO_AWAY) return CW_E_YAMUX_TYPE;
    if (count > 2 && bytes[2] != 0) return CW_E_YAMUX_FLAGS;
    if (count > 3 && (bytes[3] & ~FLAGS_KNOWN)) return CW_E_YAMUX_FLAGS;
    if (count >= 8) return check_stream(bytes[1], read32(bytes + 4));
    if (count < 5 || bytes[1] < CW_YAMUX_PING) return 0;
    for (size_t i = 4; i < count; i++) {
        if (bytes[i] != 0) return CW_E_YAMUX_STREAM;
    }
    return 0;
}

int cw_yamux_header_read(cw_yamux_header *out, const uint8_t *bytes, size_t count) {
    int error = check_part(bytes, count);
    if (error) return error;
    if (count < CW_YAMUX_HEADER_SIZE) return 0;
    *out = (cw_yamux_header){
        .type = bytes[1],
        .flags = bytes[3],
        .stream = read32(bytes + 4),
        .length = read32(bytes + 8),
    };
    return CW_YAMUX_HEADER_SIZE;
}

void cw_yamux_header_write(uint8_t out[CW_YAMUX_HEADER_SIZE], const cw_yamux_header *header) {
    out[0] = 0;
    out[1] = header->type;
    write16(out + 2, header->flags);
    write32(out + 4, header->stream);
    write32(out + 8, header->length);
}
