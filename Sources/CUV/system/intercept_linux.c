// SPDX-License-Identifier: MIT
// Receives the calls of cuv_intercept.h, reads their arguments, and replies. Loop thread only.
//
// The caller's socket is never replaced or copied: it keeps its options and epoll registrations, and containers forbid
// pidfd_getfd. Only the address in the caller's memory changes, and then the system runs the call.
#include "intercept.h"

#if CUV_INTERCEPTS
#include <errno.h>
#include <fcntl.h>
#include <linux/inet_diag.h>
#include <linux/netlink.h>
#include <linux/seccomp.h>
#include <linux/sock_diag.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/xattr.h>
#include <unistd.h>
#include <uv.h>

#include "core/loop_uv.h"
#include "net/tcp.h"

// Calls in one iteration of the loop, which also has bytes to copy.
enum { MAX_CALLS = 32, LOOPBACK_INTERFACE = 1, PATH_SIZE = 48 };
// The shortest struct sockaddr_in6 that the system accepts has no scope.
enum { IPV4_SIZE = sizeof(struct sockaddr_in), IPV6_SIZE = offsetof(struct sockaddr_in6, sin6_scope_id) };

struct cuv_interceptor {
    uv_poll_t poll;
    cuv_loop *loop;
    int listener;   // -1 until `poll` is initialized
    int diag;
    void (*on_call)(void *ctx, const cuv_call *);
    void *ctx;
};

// MARK: Who has a socket

static uint64_t socket_id(uint32_t user, uint64_t inode) { return inode ? (uint64_t)user << 32 | (uint32_t)inode : 0; }

static int open_diag(void) { return socket(AF_NETLINK, SOCK_DGRAM | SOCK_CLOEXEC, NETLINK_SOCK_DIAG); }

// The system replies inside send. A socket that all processes have closed has no inode.
static uint64_t find_socket(int diag, const cuv_address *from, const cuv_address *to, uint8_t protocol) {
    struct {
        struct nlmsghdr head;
        struct inet_diag_req_v2 body;
    } request = {
        .head = {.nlmsg_len = sizeof request, .nlmsg_type = SOCK_DIAG_BY_FAMILY, .nlmsg_flags = NLM_F_REQUEST},
        .body = {.sdiag_family = from->family == 6 ? AF_INET6 : AF_INET, .sdiag_protocol = protocol},
    };
    struct inet_diag_sockid *id = &request.body.id;
    *id = (struct inet_diag_sockid){
        .idiag_sport = htons(from->port), .idiag_dport = htons(to->port), .idiag_if = LOOPBACK_INTERFACE,
        .idiag_cookie = {INET_DIAG_NOCOOKIE, INET_DIAG_NOCOOKIE}};
    memcpy(id->idiag_src, from->bytes, sizeof from->bytes);
    memcpy(id->idiag_dst, to->bytes, sizeof to->bytes);

    struct {
        struct nlmsghdr head;
        struct inet_diag_msg body;
    } reply;
    if (send(diag, &request, sizeof request, 0) < 0) return 0;
    if (recv(diag, &reply, sizeof reply, MSG_DONTWAIT) != sizeof reply) return 0;
    return reply.head.nlmsg_type == SOCK_DIAG_BY_FAMILY ? socket_id(reply.body.idiag_uid, reply.body.idiag_inode) : 0;
}

uint64_t cuv_interceptor_find_sender(
    cuv_interceptor *interceptor, const cuv_address *sender, const cuv_address *local, bool is_udp) {
    // For UDP, the system looks up the socket that would receive a packet.
    if (is_udp) return find_socket(interceptor->diag, local, sender, IPPROTO_UDP);
    return find_socket(interceptor->diag, sender, local, IPPROTO_TCP);
}

bool cuv_intercept_has_sock_diag(void) {
    struct sockaddr_in own = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    struct sockaddr *raw = (struct sockaddr *)&own;
    int diag = open_diag(), listener = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    cuv_address address;
    bool works = bind(listener, raw, sizeof own) == 0 && listen(listener, 1) == 0 &&
                 getsockname(listener, raw, &(socklen_t){sizeof own}) == 0 &&
                 cuv_address_from_socket(&address, raw) == 0 && find_socket(diag, &address, &address, IPPROTO_TCP);
    if (diag >= 0) close(diag);
    if (listener >= 0) close(listener);
    return works;
}

static int read_socket_id(const cuv_call *call, char path[PATH_SIZE], uint64_t *id) {
    struct stat status;
    snprintf(path, PATH_SIZE, "/proc/%d/fd/%d", call->thread, call->descriptor);
    if (stat(path, &status) < 0) return errno == ENOENT ? -EBADF : -errno;
    *id = socket_id(status.st_uid, status.st_ino);
    return S_ISSOCK(status.st_mode) ? 0 : -ENOTSOCK;
}

bool cuv_call_has_socket(const cuv_call *call) {
    char path[PATH_SIZE];
    uint64_t id = 0;
    return read_socket_id(call, path, &id) == 0 && id == call->socket;
}

// MARK: The caller's memory

int cuv_intercept_open_memory(int32_t thread) {
    char path[PATH_SIZE];
    snprintf(path, sizeof path, "/proc/%d/mem", thread);
    int memory = open(path, O_RDWR | O_CLOEXEC);
    return memory < 0 ? -errno : memory;
}

// On arm64, the top byte of a pointer may be a tag.
static off_t offset_of(uint64_t pointer) { return (off_t)(pointer << 8 >> 8); }

static bool peek(int memory, uint64_t at, void *bytes, size_t size) {
    return pread(memory, bytes, size, offset_of(at)) == (ssize_t)size;
}

static bool poke(int memory, uint64_t at, const void *bytes, size_t size) {
    return pwrite(memory, bytes, size, offset_of(at)) == (ssize_t)size;
}

// While this holds, the thread id has not been reused, and the caller has not left the function that owns the address.
static bool is_waiting(const cuv_interceptor *interceptor, const cuv_call *call) {
    return ioctl(interceptor->listener, SECCOMP_IOCTL_NOTIF_ID_VALID, &call->id) == 0;
}

static sa_family_t family_of(const cuv_call *call) {
    sa_family_t family;
    memcpy(&family, call->raw, sizeof family);
    return family;
}

static size_t mark_offset(const cuv_call *call) {
    return call->address.family == 4 ? offsetof(struct sockaddr_in, sin_zero)
                                     : offsetof(struct sockaddr_in6, sin6_flowinfo);
}

// Builds the address that replaces the caller's, in the caller's family. Returns its size.
static size_t make_replacement(
    const cuv_call *call, const cuv_address *to, uint32_t mark, struct sockaddr_storage *out) {
    cuv_address address = *to;
    if (call->address.family == 6 && to->family == 4) {
        address = (cuv_address){.bytes = {[10] = 0xff, [11] = 0xff}, .port = to->port, .family = 6};
        memcpy(address.bytes + 12, to->bytes, 4);
    }
    CUV_ASSERT(address.family == call->address.family);
    cuv_address_to_socket(&address, out);
    memcpy((uint8_t *)out + mark_offset(call), &mark, sizeof mark);
    return address.family == 4 ? IPV4_SIZE : IPV6_SIZE;
}

// MARK: Replies

// It fails only if the caller has stopped waiting.
static void reply(const cuv_interceptor *interceptor, const cuv_call *call, int error) {
    struct seccomp_notif_resp response = {
        .id = call->id, .error = error, .flags = error ? 0 : SECCOMP_USER_NOTIF_FLAG_CONTINUE};
    while (ioctl(interceptor->listener, SECCOMP_IOCTL_NOTIF_SEND, &response) < 0 && errno == EINTR) continue;
}

void cuv_call_continue(cuv_interceptor *interceptor, const cuv_call *call) { reply(interceptor, call, 0); }

void cuv_call_fail(cuv_interceptor *interceptor, const cuv_call *call, int error) {
    CUV_ASSERT(error < 0);
    reply(interceptor, call, error);
}

int cuv_call_redirect(cuv_interceptor *interceptor, const cuv_call *call, const cuv_address *to, uint32_t mark) {
    struct sockaddr_storage address;
    size_t size = make_replacement(call, to, mark, &address);
    int memory = cuv_intercept_open_memory(call->thread);
    int error = memory < 0 ? memory : 0;
    bool waits = is_waiting(interceptor, call);

    if (!error && waits && !poke(memory, call->address_at, &address, size)) error = -EFAULT;
    if (memory >= 0) close(memory);
    reply(interceptor, call, waits ? error : -EINTR);
    return waits ? error : 0;
}

// Resolvers drop an answer that does not come from their server. So the server's address goes into the caller's
// buffer, and the buffer's size shrinks to the family. The system copies only that much, and reports the full size.
static void disguise_sender(int memory, const cuv_call *call, const cuv_call *sent, const cuv_address *actual) {
    struct sockaddr_storage replacement, found;
    size_t size = make_replacement(sent, actual, 0, &replacement);
    // musl and glibc compare the sender with the very address that was overwritten.
    if (sent->thread == call->thread && peek(memory, sent->address_at, &found, size) &&
        memcmp(&found, &replacement, size) == 0) {
        poke(memory, sent->address_at, sent->raw, size);
    }

    socklen_t room = 0, family_size = sizeof(sa_family_t);
    if (sent->address.family == 6) size = sizeof(struct sockaddr_in6);
    if (peek(memory, call->size_at, &room, sizeof room) && room >= size &&
        poke(memory, call->address_at, sent->raw, size)) {
        poke(memory, call->size_at, &family_size, sizeof family_size);
    }
}

void cuv_call_receive_reply(
    cuv_interceptor *interceptor, const cuv_call *call, const cuv_call *sent, const cuv_address *actual) {
    int memory = cuv_intercept_open_memory(call->thread);
    if (memory >= 0 && is_waiting(interceptor, call)) disguise_sender(memory, call, sent, actual);
    if (memory >= 0) close(memory);
    reply(interceptor, call, 0);
}

// MARK: Calls

static int read_address(cuv_call *call, uint32_t size) {
    int memory = cuv_intercept_open_memory(call->thread);
    if (memory < 0) return memory;
    bool is_read = peek(memory, call->address_at, call->raw, size < sizeof call->raw ? size : sizeof call->raw - 1);
    close(memory);
    if (!is_read) return -EFAULT;

    struct sockaddr_storage address = {0};
    memcpy(&address, call->raw, sizeof call->raw);
    if (cuv_address_from_socket(&call->address, (struct sockaddr *)&address) < 0) return 0;
    memcpy(&call->mark, call->raw + mark_offset(call), sizeof call->mark);
    return size < (call->address.family == 4 ? IPV4_SIZE : IPV6_SIZE) ? -EINVAL : 0;
}

enum { UNRELATED = 1 };

// Completes the call. Returns 0, UNRELATED for one that needs no decision, or an error.
static int inspect(cuv_call *call, const struct seccomp_data *data) {
    char path[PATH_SIZE], protocol[32] = "";
    int error = read_socket_id(call, path, &call->socket);
    if (error) return error;
    if (getxattr(path, "system.sockprotoname", protocol, sizeof protocol - 1) < 0) return -errno;

    bool is_connect = data->nr == SYS_connect, is_udp = strncmp(protocol, "UDP", 3) == 0;
    if (!is_connect && !is_udp) return UNRELATED;
    call->address_at = data->args[is_connect ? 1 : 4];
    call->size_at = data->args[5];
    call->kind = data->nr == SYS_recvfrom ? CUV_CALL_UDP_RECEIVE : CUV_CALL_UDP_SEND;
    if (call->kind == CUV_CALL_UDP_RECEIVE) return 0;

    error = read_address(call, (uint32_t)data->args[is_connect ? 2 : 5]);
    if (error) return error;
    if (!is_udp) call->kind = family_of(call) == AF_UNIX ? CUV_CALL_UNIX_CONNECT : CUV_CALL_TCP_CONNECT;
    if (call->kind == CUV_CALL_UNIX_CONNECT) return 0;
    bool is_raw = strncmp(protocol, "RAW", 3) == 0 || strncmp(protocol, "PING", 4) == 0;
    if (!call->address.family || is_raw) return UNRELATED;

    // Also for an MPTCP or SCTP socket from a process outside the filter.
    return is_udp || strcmp(protocol, call->address.family == 4 ? "TCP" : "TCPv6") == 0 ? 0 : -EAFNOSUPPORT;
}

static void receive_call(cuv_interceptor *interceptor) {
    struct seccomp_notif notice = {0};
    if (ioctl(interceptor->listener, SECCOMP_IOCTL_NOTIF_RECV, &notice) < 0) return;
    cuv_call call = {.id = notice.id, .thread = (int32_t)notice.pid, .descriptor = (int32_t)notice.data.args[0]};
    int result = inspect(&call, &notice.data);
    if (!is_waiting(interceptor, &call)) return reply(interceptor, &call, -EINTR);

    // Only a connect can open a connection, so only that fails closed.
    if (result == UNRELATED || (result < 0 && notice.data.nr != SYS_connect)) return reply(interceptor, &call, 0);
    bool is_mistake =
        result == -EBADF || result == -ENOTSOCK || result == -EFAULT || result == -EINVAL || result == -EAFNOSUPPORT;
    if (is_mistake) return reply(interceptor, &call, result);

    if (result < 0) call.kind = CUV_CALL_UNREADABLE;
    call.error = result;
    interceptor->on_call(interceptor->ctx, &call);
}

// The ioctl blocks unless the listener has just been readable.
static void on_readable(uv_poll_t *handle, int status, int events) {
    (void)events;
    cuv_interceptor *interceptor = handle->data;
    struct pollfd listener = {.fd = interceptor->listener, .events = POLLIN};
    for (int count = 0; count < MAX_CALLS && poll(&listener, 1, 0) > 0 && (listener.revents & POLLIN); count++) {
        receive_call(interceptor);
    }
    // POLLERR means that a signal has interrupted the poll, and makes libuv stop watching.
    if (status < 0) uv_poll_start(handle, UV_READABLE, on_readable);
}

cuv_interceptor *cuv_interceptor_new(
    cuv_loop *loop, void (*on_call)(void *ctx, const cuv_call *), void *ctx, int *error) {
    int diag = open_diag();
    *error = diag < 0 ? -errno : UV_ENOMEM;
    cuv_interceptor *interceptor = diag < 0 ? NULL : cuv_object_take(loop, sizeof *interceptor);
    if (!interceptor) {
        if (diag >= 0) close(diag);
        return NULL;
    }
    *interceptor = (cuv_interceptor){.loop = loop, .listener = -1, .diag = diag, .on_call = on_call, .ctx = ctx};
    loop->signals++;
    return interceptor;
}

int cuv_interceptor_watch(cuv_interceptor *interceptor, int listener) {
    int error = uv_poll_init(&interceptor->loop->uv, &interceptor->poll, listener);
    if (error) {
        close(listener);
        return error;
    }
    interceptor->listener = listener;
    interceptor->poll.data = interceptor;
    return uv_poll_start(&interceptor->poll, UV_READABLE, on_readable);
}

static void release(cuv_interceptor *interceptor) {
    if (interceptor->listener >= 0) close(interceptor->listener);
    close(interceptor->diag);
    interceptor->loop->signals--;
    cuv_object_give(interceptor->loop, interceptor, sizeof *interceptor);
}

static void on_closed(uv_handle_t *handle) { release(handle->data); }

void cuv_interceptor_free(cuv_interceptor *interceptor) {
    if (interceptor->listener < 0) release(interceptor);
    else uv_close((uv_handle_t *)&interceptor->poll, on_closed);
}
#endif
