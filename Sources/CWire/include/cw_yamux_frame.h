// SPDX-License-Identifier: MIT
// Reads and writes the header of a yamux frame, version 0 (hashicorp yamux spec, "Framing"): 12 bytes, big endian. Pure
// functions. Any thread. The caller checks whether the frame is allowed in its session.
#ifndef CW_YAMUX_FRAME_H
#define CW_YAMUX_FRAME_H

#include <stddef.h>
#include <stdint.h>

enum { CW_YAMUX_DATA = 0, CW_YAMUX_WINDOW = 1, CW_YAMUX_PING = 2, CW_YAMUX_GO_AWAY = 3 };
enum { CW_YAMUX_SYN = 1, CW_YAMUX_ACK = 2, CW_YAMUX_FIN = 4, CW_YAMUX_RST = 8 };
enum { CW_YAMUX_NORMAL = 0, CW_YAMUX_PROTOCOL_ERROR = 1, CW_YAMUX_INTERNAL_ERROR = 2 };
/// From this code on, a GO_AWAY is only a note, and both sides go on (docs/reference/protocol.md).
enum { CW_YAMUX_FIRST_NOTE = 17 };
enum { CW_YAMUX_HEADER_SIZE = 12, CW_YAMUX_INITIAL_WINDOW = 256 * 1024 };

/// The header of a yamux frame.
typedef struct cw_yamux_header {
    uint8_t type;
    uint16_t flags;
    uint32_t stream;
    uint32_t length;   ///< data: payload bytes; window: increment; ping: opaque value; GO_AWAY: code
} cw_yamux_header;

/// Parses a header. Returns 12, the number of consumed bytes, and sets *out; 0 if it needs more bytes; or
/// CW_E_YAMUX_... as soon as the bytes show the error. *out is set only on success.
int cw_yamux_header_read(cw_yamux_header *out, const uint8_t *bytes, size_t count);

/// Writes a header.
void cw_yamux_header_write(uint8_t out[CW_YAMUX_HEADER_SIZE], const cw_yamux_header *header);

#endif
