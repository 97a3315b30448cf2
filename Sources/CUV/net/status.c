// SPDX-License-Identifier: MIT
// Listens on status sockets and dials them. An abstract name has no permissions, so both ends check the credentials
// that the kernel has recorded for the peer. Loop thread only.
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>
#include <uv.h>

#include "status.h"
#include "tcp.h"

enum {
    BACKLOG = 128,
    UNMAPPED_USER = 65534,   // the uid that Linux reports for users outside of our user namespace
};

static bool may_query(uid_t asking, uid_t owner) { return asking == 0 || asking == owner; }

void cuv_status_make_socket_name(const char *kind, uint64_t random, char *name, size_t size) {
    snprintf(name, size, CUV_STATUS_PREFIX "%s.%d.%016" PRIx64, kind, (int)getpid(), random);
}

static int create_listening_socket(const char *name) {
    struct sockaddr_un address;
    socklen_t length = cuv_status_address(name, &address);
    if (length == 0) return UV_ENAMETOOLONG;

    int fd = cuv_unix_socket();
    if (fd < 0) return fd;
    int error = cuv_status_create_folder(name);
    if (error == 0) {
        if (bind(fd, (struct sockaddr *)&address, length) == 0 && listen(fd, BACKLOG) == 0) return fd;
        error = -errno;
        cuv_status_remove(name);
    }
    close(fd);
    return error;
}

cuv_listener *cuv_status_listen(cuv_loop *loop, const char *name, cuv_on_accept on_accept, void *ctx, int *error) {
    int fd = create_listening_socket(name);
    *error = fd;
    cuv_listener *listener = fd < 0 ? NULL : cuv_listener_of_socket(loop, fd, on_accept, ctx, error);
    // This listener gets priority for file descriptors, so that health checks and `disable` still work under overload.
    if (listener) cuv_listener_set_rank(listener, CUV_RANK_OPERATORS);
    else if (fd >= 0) cuv_status_remove(name);
    return listener;
}

bool cuv_status_allows_peer(const cuv_stream *stream) {
    uid_t user;
    pid_t process;
    if (!cuv_peer_credentials(cuv_tcp_fd(cuv_tcp_of(stream)), &user, &process)) return false;
    if (user == UNMAPPED_USER && process == 0) return false;
    return may_query(user, geteuid());
}

static int connect_and_check_peer(int fd, const char *name, cuv_status_peer *out) {
    struct sockaddr_un address;
    socklen_t length = cuv_status_address(name, &address);
    if (length == 0) return UV_ENAMETOOLONG;
    if (connect(fd, (struct sockaddr *)&address, length) < 0) return errno == EAGAIN ? CUV_E_LIMIT : -errno;

    uid_t user;
    pid_t peer;
    if (!cuv_peer_credentials(fd, &user, &peer) || peer == 0 || !may_query(geteuid(), user)) return CUV_E_REFUSED;
    *out = (cuv_status_peer){.process = peer, .user = user};
    return 0;
}

cuv_stream *cuv_status_dial(
    cuv_loop *loop, const char *name, int32_t namespace_pid, cuv_status_peer *peer, int *error) {
    int fd = cuv_status_new_client_socket(namespace_pid);
    *error = fd < 0 ? fd : connect_and_check_peer(fd, name, peer);
    if (*error == 0) return cuv_unix_stream(loop, fd, error);
    if (fd >= 0) close(fd);
    return NULL;
}
