// SPDX-License-Identifier: MIT
// Intercepts the socket calls of a child and its descendants, with seccomp's user notification (seccomp_unotify(2)).
// Loop thread only, unless a comment says "Any thread".
#ifndef CUV_INTERCEPT_H
#define CUV_INTERCEPT_H

#include "cuv_tcp.h"

typedef enum cuv_intercept_support {
    CUV_INTERCEPT_SUPPORTED,
    CUV_INTERCEPT_OTHER_SYSTEM,
    CUV_INTERCEPT_OLD_KERNEL,
    CUV_INTERCEPT_NO_FILTER,
    CUV_INTERCEPT_NESTED,           ///< a process can have only one filter with a listener
    CUV_INTERCEPT_NO_MEMORY_ACCESS,
    CUV_INTERCEPT_NO_SOCK_DIAG,
} cuv_intercept_support;

/// Tries what interception needs, on a child that ends at once. Any thread.
cuv_intercept_support cuv_intercept_probe(void);

/// Starts a program in the foreground, as cuv_child_start does. *listener is for cuv_interceptor_watch. Orphans among
/// its descendants become children of this process, because Yama permits access to descendants only. Any thread.
int32_t cuv_intercept_start_child(const uint8_t *words, size_t words_size, int *listener);

typedef enum cuv_call_kind {
    CUV_CALL_TCP_CONNECT,
    CUV_CALL_UNIX_CONNECT,
    CUV_CALL_UDP_SEND,      ///< connect, or sendto with an address
    CUV_CALL_UDP_RECEIVE,   ///< recvfrom with room for an address
    CUV_CALL_UNREADABLE,    ///< a connect whose arguments cannot be read; see `error`
} cuv_call_kind;

/// A system call that waits for one of the replies below. A plain value.
typedef struct cuv_call {
    cuv_call_kind kind;
    int error;
    uint64_t id;
    int32_t thread, descriptor;
    uint64_t socket;            ///< its owner and inode, which are the same in each process that has it
    cuv_address address;
    uint32_t mark;              ///< as cuv_call_redirect has left it, if the caller reuses its address
    uint64_t address_at, size_at;   ///< in the caller's memory
    uint8_t raw[112];           ///< the caller's struct sockaddr, followed by zeros
} cuv_call;

typedef struct cuv_interceptor cuv_interceptor;

/// Returns NULL with *error set on failure.
cuv_interceptor *cuv_interceptor_new(
    cuv_loop *loop, void (*on_call)(void *ctx, const cuv_call *), void *ctx, int *error);
/// Takes over the listener, also on failure. Call it once.
int cuv_interceptor_watch(cuv_interceptor *interceptor, int listener);
/// From now on, each intercepted call fails with ENOSYS.
void cuv_interceptor_free(cuv_interceptor *interceptor);

/// Returns the `socket` of the sender of a connection or a packet that has arrived at `local`. Returns 0 if no process
/// has that socket open.
uint64_t cuv_interceptor_find_sender(
    cuv_interceptor *interceptor, const cuv_address *sender, const cuv_address *local, bool is_udp);

/// Whether the caller's descriptor still refers to the socket. Any thread.
bool cuv_call_has_socket(const cuv_call *call);

/// Lets the system run the call.
void cuv_call_continue(cuv_interceptor *interceptor, const cuv_call *call);
/// Fails the call with a negated errno.
void cuv_call_fail(cuv_interceptor *interceptor, const cuv_call *call, int error);
/// Overwrites the address in the caller's memory, puts `mark` into bytes of it that the system ignores, and lets the
/// system run the call. Returns an error if the call has failed instead.
int cuv_call_redirect(cuv_interceptor *interceptor, const cuv_call *call, const cuv_address *to, uint32_t mark);
/// Lets a recvfrom run, and makes it report the address of `sent` as the sender. `sent` was redirected to `actual`.
void cuv_call_receive_reply(
    cuv_interceptor *interceptor, const cuv_call *call, const cuv_call *sent, const cuv_address *actual);

/// The errors for cuv_call_fail.
extern const struct cuv_call_errors {
    int32_t refused, no_buffers;
} cuv_call_errors;

#endif
