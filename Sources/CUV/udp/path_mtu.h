// SPDX-License-Identifier: MIT
// Path MTU discovery for sealed packets. Paths that drop large datagrams or their fragments rarely send ICMP, so the
// sender uses padded probes, which the peer confirms. While large packets flow, it probes the current limit and the
// larger candidate sizes once a second. If the limit is not confirmed in time, it falls to the largest size that was.
// Sizes are bytes of plaintext. Pure: no socket, no clock.
#ifndef PATH_MTU_H
#define PATH_MTU_H

#include <stddef.h>
#include <stdint.h>

enum {
    PATH_MTU_MIN = 512,    ///< needs no probe: with all headers, it fits the 576 bytes that every IPv4 host accepts
    PATH_MTU_MAX = 1452,   ///< a full packet of WireGuard; larger ones would be fragmented on Ethernet
};

/// One direction of a path. Initialise it with zeros.
typedef struct path_mtu {
    uint64_t probed_ms;
    uint64_t unconfirmed_ms;   // since when `limit` waits for a confirmation, or 0
    uint16_t limit;            ///< the largest size that arrives
    uint16_t smaller;          // the largest size below it that was confirmed since unconfirmed_ms
} path_mtu;

/// Call it for each packet above PATH_MTU_MIN. Returns the size of the first probe to send now, or 0.
size_t path_mtu_start_probe_if_due(path_mtu *path, uint64_t now_ms);

/// Returns the size of the probe to send after one of `size`, or 0.
size_t path_mtu_next_probe_size(size_t size);

/// The peer has received a probe of this size.
void path_mtu_confirm(path_mtu *path, uint16_t size);

#endif
