// SPDX-License-Identifier: MIT
// The system's libuv, found by pkg-config.
// Only the C files of Sources/CUV may include <uv.h>.
#include <uv.h>
