// SPDX-License-Identifier: MIT
// Path MTU discovery on a simulated path, with a large packet every 10 ms.
#include "check.h"
#include "udp/path_mtu.h"

static uint64_t now = 1;

// Runs for some milliseconds on a path that passes probes up to `largest` bytes. Returns the bytes of all probes.
static size_t run(path_mtu *path, size_t largest, uint64_t milliseconds) {
    size_t bytes = 0;
    for (uint64_t end = now + milliseconds; now < end; now += 10)
        for (size_t size = path_mtu_start_probe_if_due(path, now); size != 0; size = path_mtu_next_probe_size(size)) {
            bytes += size;
            if (size <= largest) path_mtu_confirm(path, (uint16_t)size);
        }
    return bytes;
}

int main(void) {
    path_mtu path = {0};
    run(&path, 1500, 10);
    CHECK_EQUAL(path.limit, PATH_MTU_MAX);
    CHECK(run(&path, 1500, 10000) <= 10 * PATH_MTU_MAX);

    // It follows the path down and up within 2 s.
    static const size_t steps[][2] = {{1380, 1372}, {1212, 1212}, {600, PATH_MTU_MIN}, {1452, PATH_MTU_MAX}};
    for (size_t i = 0; i < sizeof steps / sizeof *steps; i++) {
        run(&path, steps[i][0], 2000);
        CHECK_EQUAL(path.limit, steps[i][1]);
        CHECK(run(&path, steps[i][0], 10000) < 50000);
        CHECK_EQUAL(path.limit, steps[i][1]);
    }

    // A few lost probes change nothing.
    for (int i = 0; i < 20; i++) {
        run(&path, 0, 500);
        CHECK_EQUAL(path.limit, PATH_MTU_MAX);
        run(&path, 1500, 770);
    }

    path_mtu_confirm(&path, 9000);
    CHECK_EQUAL(path.limit, PATH_MTU_MAX);

    // Without any answer, no large size is assumed.
    path_mtu silent = {0};
    run(&silent, 0, 60000);
    CHECK_EQUAL(silent.limit, PATH_MTU_MIN);
    return 0;
}
