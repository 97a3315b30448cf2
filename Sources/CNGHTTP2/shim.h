// SPDX-License-Identifier: MIT
// The system's nghttp2, found by pkg-config.
// Only the C files of Sources/CUV may include <nghttp2/...>.
#include <nghttp2/nghttp2.h>
