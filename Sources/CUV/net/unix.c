// SPDX-License-Identifier: MIT
// Unix sockets. Their streams are those of tcp.c: the options of TCP have no effect on them. Loop thread only.
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>
#include <uv.h>

#include "core/pair.h"
#include "cuv_unix.h"
#include "status.h"
#include "tcp.h"

// A path ends at its first zero, so it cannot be an abstract name.
static int new_socket(const char *path, struct sockaddr_un *address) {
    *address = (struct sockaddr_un){.sun_family = AF_UNIX};
    if (strlen(path) >= sizeof address->sun_path) return -ENAMETOOLONG;
    strcpy(address->sun_path, path);
    return cuv_unix_socket();
}

static int connected_socket(const char *path) {
    struct sockaddr_un address;
    int fd = new_socket(path, &address);
    if (fd < 0 || connect(fd, (struct sockaddr *)&address, sizeof address) == 0) return fd;
    int error = -errno;
    close(fd);
    return error;
}

cuv_stream *cuv_unix_stream(cuv_loop *loop, int fd, int *error) {
    cuv_tcp *tcp = cuv_tcp_new(loop, fd, NULL, NULL, error);
    if (!tcp) {
        close(fd);
        return NULL;
    }
    return &tcp->stream;
}

cuv_stream *cuv_unix_dial(cuv_loop *loop, const char *path, int *error) {
    int fd = connected_socket(path);
    // A status socket would take a tunnel's clients for the user of this process.
    if (fd >= 0 && cuv_peer_is_status_socket(fd)) {
        close(fd);
        fd = UV_EACCES;
    }
    if (fd >= 0) fd = cuv_check_dial_descriptor(fd);
    *error = fd;
    return fd < 0 ? NULL : cuv_unix_stream(loop, fd, error);
}

cuv_stream *cuv_unix_to_socket(cuv_loop *loop, int *socket, int *error) {
    int fds[2];
    if (socketpair(AF_UNIX, SOCK_STREAM, 0, fds) < 0) {
        *error = -errno;
        return NULL;
    }
    fds[0] = cuv_check_dial_descriptor(fds[0]);
    fds[1] = cuv_check_dial_descriptor(fds[1]);
    if (fds[0] < 0 || fds[1] < 0) {
        if (fds[0] >= 0) close(fds[0]);
        if (fds[1] >= 0) close(fds[1]);
        *error = UV_EMFILE;
        return NULL;
    }
    fcntl(fds[0], F_SETFD, FD_CLOEXEC);
    fcntl(fds[1], F_SETFD, FD_CLOEXEC);
    cuv_stream *stream = cuv_unix_stream(loop, fds[0], error);
    *socket = stream ? fds[1] : -1;
    if (!stream) close(fds[1]);
    return stream;
}

cuv_stream *cuv_unix_pair(cuv_loop *loop, cuv_stream **other, int *error) {
    int fd;
    cuv_stream *stream = cuv_unix_to_socket(loop, &fd, error);
    if (!stream) return NULL;
    *other = cuv_unix_stream(loop, fd, error);
    cuv_abort_flag *pair = *other ? cuv_abort_flag_new() : NULL;
    if (pair) {
        cuv_tcp_of(stream)->pair = cuv_tcp_of(*other)->pair = pair;
        return stream;
    }
    if (*other) {
        *error = CUV_E_NO_MEMORY;
        cuv_stream_close(*other);
    }
    cuv_stream_close(stream);
    return NULL;
}

// Removes the socket of a process that has ended. Nobody can listen on it again otherwise.
static void remove_stale(const char *path) {
    struct stat status;
    if (lstat(path, &status) < 0 || !S_ISSOCK(status.st_mode)) return;
    int fd = connected_socket(path);
    if (fd >= 0) close(fd);
    else if (fd == -ECONNREFUSED) unlink(path);
}

// The umask of the process decides who may connect, usually only its owner.
int cuv_unix_listening_socket(const char *path, int backlog) {
    struct sockaddr_un address;
    remove_stale(path);
    int fd = new_socket(path, &address);
    if (fd < 0) return fd;
    if (bind(fd, (struct sockaddr *)&address, sizeof address) == 0 && listen(fd, backlog) == 0) return fd;
    int error = -errno;
    close(fd);
    return error;
}
