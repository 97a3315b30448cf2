// SPDX-License-Identifier: MIT
// The system's OpenSSL 3, found by pkg-config.
// Only the C files of Sources/CUV may include <openssl/...>.
#include <openssl/evp.h>
