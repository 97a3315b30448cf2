// SPDX-License-Identifier: MIT
// Implements cw_lane_frame.h. A header on a lane has three fields: stream, value and length. Control frames have stream
// 0, and their kind in place of the length. Pure functions. Any thread.
#include "cw_lane_frame.h"

#include "cw_big_endian.h"
#include "cw_error.h"

int cw_lane_header_read(cw_lane_header *out, const uint8_t *bytes, size_t count) {
    if (count < CW_LANE_HEADER_SIZE) return 0;
    uint32_t stream = read32(bytes);
    uint32_t value = read32(bytes + 4);
    uint32_t last = read32(bytes + 8);
    if (last == 0 || last > (stream ? CW_LANE_PAYLOAD_MAX : CW_LANE_FIN)) return CW_E_YAMUX_TYPE;
    *out = stream ? (cw_lane_header){CW_LANE_DATA, stream, value, last}
                  : (cw_lane_header){(cw_lane_kind)last, 0, value, 0};
    return CW_LANE_HEADER_SIZE;
}

void cw_lane_header_write(uint8_t out[CW_LANE_HEADER_SIZE], const cw_lane_header *header) {
    write32(out, header->stream);
    write32(out + 4, header->value);
    write32(out + 8, header->kind == CW_LANE_DATA ? header->length : (uint32_t)header->kind);
}

int cw_lane_control_frame_read(cw_yamux_header *out, const uint8_t *bytes, size_t count) {
    if (count > 0 && bytes[0] != 0) return CW_E_YAMUX_VERSION;
    if (count > 1 && bytes[1] != CW_YAMUX_LANE_NOTE) return CW_E_YAMUX_TYPE;
    if (count > 2 && bytes[2] != 0) return CW_E_YAMUX_FLAGS;
    if (count > 3 && (bytes[3] == 0 || bytes[3] > CW_LANE_CLOSED_ACK)) return CW_E_YAMUX_FLAGS;
    if (count < CW_YAMUX_HEADER_SIZE) return 0;
    *out = (cw_yamux_header){CW_YAMUX_LANE_NOTE, bytes[3], read32(bytes + 4), read32(bytes + 8)};
    return CW_YAMUX_HEADER_SIZE;
}
