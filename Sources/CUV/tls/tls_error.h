// SPDX-License-Identifier: MIT
// Converts OpenSSL's errors to error codes of the engine, and describes these codes. Any thread: OpenSSL has a queue of
// errors for each thread.
#ifndef CUV_TLS_ERROR_H
#define CUV_TLS_ERROR_H

#include <stddef.h>

#include "cuv_error.h"

struct ssl_st;

/// Returns why an operation on `ssl` failed, and empties the thread's queue of errors.
int cuv_tls_take_error(const struct ssl_st *ssl);
/// Writes a description of a TLS error (see cuv_error_is_tls) to `out`, and returns `out`.
const char *cuv_tls_words(int error, char *out, size_t size);
/// Returns the cause of a TLS error, or CUV_CAUSE_OTHER for any other error.
cuv_cause cuv_tls_cause(int error);

#endif
