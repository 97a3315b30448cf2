// SPDX-License-Identifier: MIT
// For LD_PRELOAD: the process gets no notification of network changes. Test only.
#define _DEFAULT_SOURCE 1
#include <linux/netlink.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

int bind(int fd, const struct sockaddr *address, socklen_t length) {
    if (address->sa_family != AF_NETLINK) return (int)syscall(SYS_bind, fd, address, length);

    struct sockaddr_nl unsubscribed = *(const struct sockaddr_nl *)address;
    unsubscribed.nl_groups = 0;
    return (int)syscall(SYS_bind, fd, &unsubscribed, sizeof unsubscribed);
}
