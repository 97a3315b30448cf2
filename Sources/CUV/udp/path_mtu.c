// SPDX-License-Identifier: MIT
// Implements path_mtu.h.
#include "path_mtu.h"

#include <stdbool.h>

enum {
    PROBE_MS = 1000,
    RETRY_MS = 200,
    LOST_MS = 800,           // without a confirmation for so long, the limit falls
};

size_t path_mtu_start_probe_if_due(path_mtu *path, uint64_t now_ms) {
    if (path->unconfirmed_ms != 0 && now_ms - path->unconfirmed_ms >= LOST_MS) {
        path->limit = path->smaller;
        path->unconfirmed_ms = 0;
    }

    bool is_retry = path->unconfirmed_ms != 0;
    uint64_t pause = is_retry ? RETRY_MS : PROBE_MS;
    if (path->probed_ms != 0 && now_ms - path->probed_ms < pause) return 0;
    path->probed_ms = now_ms;
    if (is_retry) return PATH_MTU_MIN;
    path->unconfirmed_ms = now_ms;
    path->smaller = PATH_MTU_MIN;
    return path->limit != 0 ? path->limit : PATH_MTU_MIN;
}

size_t path_mtu_next_probe_size(size_t size) {
    // These fit an MTU of 1280 with IPv6, and of 1420 (inside WireGuard) with IPv4.
    static const uint16_t sizes[] = {1212, 1372, PATH_MTU_MAX};
    for (size_t i = 0; i < sizeof sizes / sizeof *sizes; i++)
        if (sizes[i] > size) return sizes[i];
    return 0;
}

void path_mtu_confirm(path_mtu *path, uint16_t size) {
    if (size < PATH_MTU_MIN || size > PATH_MTU_MAX) return;
    if (size >= path->limit) {
        path->limit = size;
        path->unconfirmed_ms = 0;
    } else if (size > path->smaller) {
        path->smaller = size;
    }
}
