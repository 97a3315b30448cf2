// SPDX-License-Identifier: MIT
// Preloaded: writes to standard error block while the file LOG_HANGS exists, and fsync and unlink while STATE_HANGS does.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static void block(const char *variable) {
    while (access(getenv(variable), F_OK) == 0) usleep(50000);
}

ssize_t write(int fd, const void *bytes, size_t count) {
    if (fd == 2) block("LOG_HANGS");
    return syscall(SYS_write, fd, bytes, count);
}

int fsync(int fd) {
    block("STATE_HANGS");
    return (int)syscall(SYS_fsync, fd);
}

int unlink(const char *path) {
    block("STATE_HANGS");
    return unlinkat(AT_FDCWD, path, 0);
}
