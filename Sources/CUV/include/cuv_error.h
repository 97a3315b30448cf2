// SPDX-License-Identifier: MIT
// Error codes of the engine. All are negative. Codes of libuv (UV_ECONNREFUSED and others, negated errno values) pass
// through unchanged, so the codes below avoid its ranges (-1 to -4095).
#ifndef CUV_ERROR_H
#define CUV_ERROR_H

#include <stdbool.h>

enum {
    CUV_E_TIMEOUT = -5001,        ///< a timeout expired
    CUV_E_TRUNCATED = -5002,      ///< the stream ended before the message was complete
    CUV_E_PROTOCOL = -5003,       ///< the peer violated the protocol
    CUV_E_RESET = -5004,          ///< the peer reset the stream
    CUV_E_ABORTED = -5005,        ///< this side called cuv_stream_abort
    CUV_E_LIMIT = -5006,          ///< a limit was reached: streams per session, or unread bytes for the peer
    CUV_E_GOING_AWAY = -5007,     ///< the session accepts no new streams
    CUV_E_CLOSED = -5008,         ///< the object is closed or closing
    CUV_E_REFUSED = -5009,        ///< the peer refused the stream
    CUV_E_SESSION_LOST = -5010,   ///< the session that carries the stream ended
    CUV_E_NO_MEMORY = -5011,
    CUV_E_HANDSHAKE_ENDED = -5012,   ///< the peer closed the connection during the TLS handshake
    CUV_E_NOT_TLS = -5013,           ///< the peer does not speak TLS
    CUV_E_INTERRUPTED = -5014,       ///< the carrier of a resumable connection was lost, and not replaced in time
    CUV_E_FORGOTTEN = -5015,         ///< the peer no longer knows the resumable connection
    CUV_E_NO_CERTIFICATE = -5016,    ///< there is no certificate for the name that the TLS client wants
    CUV_E_PROXY_HEADER = -5021,      ///< the peer sent a PROXY protocol header instead of a TLS handshake
    CUV_E_ABANDONED = -5020,         ///< a dial was cancelled, because its client no longer waits
    CUV_E_TLS = -10000,              ///< TLS failed: CUV_E_TLS - OpenSSL's reason (SSL_R_...), down to -12999
    CUV_E_CERTIFICATE = -20000,      ///< certificate rejected: CUV_E_CERTIFICATE - X509_V_ERR_..., down to -20999
};

/// The codes that this system has for the errors that callers handle.
extern const struct cuv_system_errors {
    int no_such_file, not_folder, exists, access_denied, not_permitted, read_only, io, busy, would_block, broken_pipe;
    int address_in_use, address_not_available, family_not_supported, too_many_open_files;
} cuv_errors;

/// Returns the system's own description of one of its errors, as other programs print it for a file. Any thread.
const char *cuv_system_strerror(int error);

/// Returns a description of an error of CUV, CWire or libuv for a log message. The string is static, or in a buffer
/// that the next call on the same thread overwrites. Never NULL. Any thread.
const char *cuv_strerror(int error);

/// The errors of a new connection that a user can do something about.
typedef enum cuv_cause {
    CUV_CAUSE_OTHER,
    CUV_CAUSE_NAME,                 ///< the host name does not resolve
    CUV_CAUSE_REFUSED,              ///< nothing listens at the address
    CUV_CAUSE_UNREACHABLE,          ///< timeout, or no route to the address
    CUV_CAUSE_NOT_TLS,              ///< the peer does not speak TLS
    CUV_CAUSE_AUTHORITY,            ///< the authority of the peer's certificate is not trusted
    CUV_CAUSE_OTHER_NAME,           ///< the peer's certificate is for another name
    CUV_CAUSE_OTHER_KEY,            ///< the peer's public key is not the pinned one
    CUV_CAUSE_DATE,                 ///< the peer's certificate has expired or is not valid yet
    CUV_CAUSE_CLIENT_CERTIFICATE,   ///< the peer requires a certificate
    CUV_CAUSE_OLD_TLS,              ///< the peer has no TLS 1.2, or no secure renegotiation
} cuv_cause;

/// Returns the cause of an error. Any thread.
cuv_cause cuv_error_cause(int error);

/// Returns whether the error comes from TLS: the handshake, a record or the peer's certificate. Any thread.
bool cuv_error_is_tls(int error);

/// Returns whether the error means that no file descriptors are left (EMFILE, ENFILE). Any thread.
bool cuv_error_is_exhaustion(int error);
#endif
