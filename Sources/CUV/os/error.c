// SPDX-License-Identifier: MIT
// Descriptions of errors: those of CUV are in this file, the others come from CWire, OpenSSL and libuv. Any thread.
#include <string.h>
#include <uv.h>

#include "cuv_error.h"
#include "cw_error.h"
#include "tls/tls_error.h"

const struct cuv_system_errors cuv_errors = {
    .no_such_file = UV_ENOENT, .not_folder = UV_ENOTDIR, .exists = UV_EEXIST, .access_denied = UV_EACCES,
    .not_permitted = UV_EPERM, .read_only = UV_EROFS, .io = UV_EIO, .busy = UV_EBUSY, .would_block = UV_EAGAIN,
    .broken_pipe = UV_EPIPE, .address_in_use = UV_EADDRINUSE, .address_not_available = UV_EADDRNOTAVAIL,
    .family_not_supported = UV_EAFNOSUPPORT, .too_many_open_files = UV_EMFILE};

const char *cuv_system_strerror(int error) { return error > -2000 ? strerror(-error) : cuv_strerror(error); }

static const char *own_words(int error) {
    switch (error) {
    case 0: return "no error";
    case CUV_E_TIMEOUT: return "timed out";
    case CUV_E_TRUNCATED: return "ended before the end of the message";
    case CUV_E_PROTOCOL: return "the peer broke the protocol";
    case CUV_E_RESET: return "reset by the peer";
    case CUV_E_ABORTED: return "aborted";
    case CUV_E_LIMIT: return "a limit was reached";
    case CUV_E_GOING_AWAY: return "the session takes no new streams";
    case CUV_E_CLOSED: return "closed";
    case CUV_E_REFUSED: return "the peer refused the stream";
    case CUV_E_SESSION_LOST: return "the session was lost";
    case CUV_E_NO_MEMORY: return "out of memory";
    case CUV_E_HANDSHAKE_ENDED: return "the peer ended in the middle of the TLS handshake";
    case CUV_E_PROXY_HEADER: return "unexpected PROXY protocol header";
    case CUV_E_NOT_TLS: return "the peer does not speak TLS";
    case CUV_E_INTERRUPTED: return "interrupted, and not resumed in time";
    case CUV_E_FORGOTTEN: return "interrupted, and the other end has given up or restarted";
    case CUV_E_NO_CERTIFICATE: return "there is no certificate for this name";
    case CUV_E_ABANDONED: return "no response before the client timed out or left";
    case UV_EAI_NONAME:
    case UV_EAI_NODATA: return "the host name does not resolve";
    case UV_EAI_AGAIN: return "the host name does not resolve: no answer from the DNS server";
    default: return NULL;
    }
}

// CWire's errors are -2000 to -2999. This function uses uv_strerror_r, because uv_strerror leaks memory for unknown
// numbers.
const char *cuv_strerror(int error) {
    static _Thread_local char words[160];
    const char *own = own_words(error);
    if (own) return own;
    if (error <= -2000 && error > -3000) return cw_strerror(error);
    if (cuv_error_is_tls(error)) return cuv_tls_words(error, words, sizeof words);
    return uv_strerror_r(error, words, sizeof words);
}

cuv_cause cuv_error_cause(int error) {
    switch (error) {
    case UV_EAI_AGAIN:
    case UV_EAI_FAIL:
    case UV_EAI_NODATA:
    case UV_EAI_NONAME: return CUV_CAUSE_NAME;
    case UV_ECONNREFUSED: return CUV_CAUSE_REFUSED;
    case CUV_E_TIMEOUT:
    case UV_ETIMEDOUT:
    case UV_ENETUNREACH:
    case UV_EHOSTUNREACH: return CUV_CAUSE_UNREACHABLE;
    default: return cuv_tls_cause(error);
    }
}

bool cuv_error_is_exhaustion(int error) {
    return error == UV_EMFILE || error == UV_ENFILE;
}
