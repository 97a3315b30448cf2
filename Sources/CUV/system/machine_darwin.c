// SPDX-License-Identifier: MIT
// The machine and its other processes, as sysctl and libproc show them. machine_linux.c is the counterpart.
#include "system.h"

#ifdef __APPLE__
#include <arpa/inet.h>
#include <crt_externs.h>
#include <errno.h>
#include <libproc.h>
#include <net/if.h>
#include <net/route.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/sysctl.h>
#include <time.h>
#include <unistd.h>
#include <uuid/uuid.h>

#include "cuv_machine.h"
#include "cuv_process.h"

static void add_text(cuv_item_collector out, const char *text) { out.add(out.ctx, text, strlen(text)); }

// Returns the value of a sysctl, which the caller frees; NULL if there is none.
static char *read_sysctl(int *name, unsigned parts, size_t *size) {
    if (sysctl(name, parts, NULL, size, NULL, 0) < 0) return NULL;
    *size += *size / 4;   // it may grow meanwhile
    char *value = malloc(*size);
    if (value && sysctl(name, parts, value, size, NULL, 0) == 0) return value;
    free(value);
    return NULL;
}

const char *const cuv_ca_bundle_paths[] = {
    "/opt/homebrew/etc/ca-certificates/cert.pem",   // Homebrew adds the roots of the system's keychain
    "/usr/local/etc/ca-certificates/cert.pem",      // the same on Intel
    "/etc/ssl/cert.pem",                            // the system's own bundle
    NULL,
};

// Darwin sizes its pipes itself.
void cuv_fd_grow_pipe(int fd, int bytes) {
    (void)fd;
    (void)bytes;
}

void cuv_name_thread(const char *name) { pthread_setname_np(name); }

char **cuv_environ(void) { return *_NSGetEnviron(); }

// On Darwin, unlike Linux, CLOCK_MONOTONIC_RAW continues while the machine sleeps.
uint64_t cuv_clock_uptime_ms(void) { return clock_gettime_nsec_np(CLOCK_MONOTONIC_RAW) / 1000000; }

static void add_sysctl_value(const char *name, cuv_item_collector out) {
    char value[256] = {0};
    size_t size = sizeof value - 1;
    if (sysctlbyname(name, value, &size, NULL, 0) == 0) add_text(out, value);
}

static void add_host_uuid(cuv_item_collector out) {
    uuid_t id;
    uuid_string_t text;
    if (gethostuuid(id, &(struct timespec){.tv_sec = 1}) < 0) return;
    uuid_unparse_lower(id, text);
    add_text(out, text);
}

// Each message of the routing table is followed by its addresses, the destination first.
static void add_default_interface(cuv_item_collector out) {
    size_t size;
    char *table = read_sysctl((int[]){CTL_NET, PF_ROUTE, 0, AF_INET, NET_RT_FLAGS, RTF_GATEWAY}, 6, &size);
    struct { struct rt_msghdr head; struct sockaddr_in destination; } route;
    char name[IF_NAMESIZE];

    for (size_t at = 0; table && at + sizeof route <= size; at += route.head.rtm_msglen) {
        memcpy(&route, table + at, sizeof route);
        if (route.head.rtm_msglen == 0) break;
        if (route.head.rtm_flags & RTF_IFSCOPE || route.destination.sin_addr.s_addr != INADDR_ANY) continue;
        if (if_indextoname(route.head.rtm_index, name)) add_text(out, name);
        break;
    }
    free(table);
}

void cuv_machine_read_property(cuv_machine_property fact, cuv_item_collector out) {
    switch (fact) {
    case CUV_FACT_BOOT_ID: add_sysctl_value("kern.bootsessionuuid", out); break;
    case CUV_FACT_NETWORK_ID: add_text(out, "0"); break;   // all processes share one network
    case CUV_FACT_HARDWARE_IDS:
    case CUV_FACT_INSTALLATION_ID: add_host_uuid(out); break;
    case CUV_FACT_HOST_NAMES: add_sysctl_value("kern.hostname", out); break;
    case CUV_FACT_DEFAULT_INTERFACE: add_default_interface(out); break;
    case CUV_FACT_CONGESTION_CONTROL: break;
    case CUV_FACT_BROWSER: add_text(out, "/usr/bin/open"); break;
    }
}

// Other processes.

void cuv_processes_list(cuv_item_collector out) {
    size_t size;
    struct kinfo_proc *all = (void *)read_sysctl((int[]){CTL_KERN, KERN_PROC, KERN_PROC_ALL}, 3, &size);
    for (size_t i = 0; all && i < size / sizeof *all; i++) {
        char id[16];
        snprintf(id, sizeof id, "%d", all[i].kp_proc.p_pid);
        if (all[i].kp_proc.p_pid > 0) add_text(out, id);
    }
    free(all);
}

static bool read_bsd_info(int32_t process, struct proc_bsdshortinfo *info) {
    return proc_pidinfo(process ? process : getpid(), PROC_PIDT_SHORTBSDINFO, 0, info, sizeof *info) == sizeof *info;
}

void cuv_pid_name(int32_t process, cuv_item_collector out) {
    struct proc_bsdshortinfo info;
    if (read_bsd_info(process, &info)) out.add(out.ctx, info.pbsi_comm, strnlen(info.pbsi_comm, sizeof info.pbsi_comm));
}

// The value is the number of words, the program's path, padding, the words, and the environment.
void cuv_pid_arguments(int32_t process, cuv_item_collector out) {
    size_t size;
    char *value = read_sysctl((int[]){CTL_KERN, KERN_PROCARGS2, process}, 3, &size);
    int count = 0;
    size_t at = sizeof count;
    if (value && size > at) {
        memcpy(&count, value, sizeof count);
        at += strnlen(value + at, size - at);
        while (at < size && value[at] == 0) at++;
    }

    for (; count > 0 && at < size; count--) {
        size_t length = strnlen(value + at, size - at);
        out.add(out.ctx, value + at, length);
        at += length + 1;
    }
    free(value);
}

static bool read_directory_info(int32_t process, struct proc_vnodepathinfo *folders) {
    return proc_pidinfo(process, PROC_PIDVNODEPATHINFO, 0, folders, sizeof *folders) == sizeof *folders;
}

void cuv_pid_working_directory(int32_t process, cuv_item_collector out) {
    struct proc_vnodepathinfo folders;
    if (read_directory_info(process, &folders)) add_text(out, folders.pvi_cdir.vip_path);
}

void cuv_pid_resolve_path(int32_t process, const char *path, cuv_item_collector out) {
    if (*path == '/') return add_text(out, path);
    struct proc_vnodepathinfo folders;
    if (!read_directory_info(process, &folders)) return;

    char resolved[PATH_MAX];
    int length = snprintf(resolved, sizeof resolved, "%s/%s", folders.pvi_cdir.vip_path, path);
    if (length < (int)sizeof resolved) add_text(out, resolved);
}

bool cuv_pid_parent_and_user(int32_t process, int32_t *parent, int64_t *user) {
    struct proc_bsdshortinfo info;
    if (!read_bsd_info(process, &info)) return false;

    *parent = (int32_t)info.pbsi_ppid;
    *user = info.pbsi_uid == info.pbsi_ruid && info.pbsi_uid == info.pbsi_svuid ? (int64_t)info.pbsi_uid : -1;
    return true;
}

static void add_if_listening(const struct socket_info *socket, cuv_item_collector out) {
    char item[256] = "";
    const struct tcp_sockinfo *tcp = &socket->soi_proto.pri_tcp;
    const struct in_sockinfo *udp = &socket->soi_proto.pri_in;
    const struct sockaddr_un *local = &socket->soi_proto.pri_un.unsi_addr.ua_sun;

    if (socket->soi_kind == SOCKINFO_TCP && tcp->tcpsi_state == TSI_S_LISTEN)
        snprintf(item, sizeof item, "tcp %u", ntohs((uint16_t)tcp->tcpsi_ini.insi_lport));
    else if (socket->soi_kind == SOCKINFO_IN && socket->soi_protocol == IPPROTO_UDP && udp->insi_fport == 0)
        snprintf(item, sizeof item, "udp %u", ntohs((uint16_t)udp->insi_lport));
    else if (socket->soi_kind == SOCKINFO_UN && local->sun_path[0])
        snprintf(item, sizeof item, "unix %.*s", (int)sizeof local->sun_path, local->sun_path);
    if (*item) add_text(out, item);
}

static bool add_listening_sockets(int32_t process, cuv_item_collector out) {
    int size = proc_pidinfo(process, PROC_PIDLISTFDS, 0, NULL, 0);
    if (size <= 0) return errno != EPERM;
    struct proc_fdinfo *descriptors = malloc((size_t)size);
    if (!descriptors) return false;

    size = proc_pidinfo(process, PROC_PIDLISTFDS, 0, descriptors, size);
    for (int i = 0; i < size / (int)sizeof *descriptors; i++) {
        struct socket_fdinfo info;
        if (descriptors[i].proc_fdtype != PROX_FDTYPE_SOCKET) continue;
        if (proc_pidfdinfo(process, descriptors[i].proc_fd, PROC_PIDFDSOCKETINFO, &info, sizeof info) == sizeof info)
            add_if_listening(&info.psi, out);
    }
    free(descriptors);
    return true;
}

uint64_t cuv_abstract_socket_identity(const char *name) {
    (void)name;
    return 0;
}

bool cuv_pid_listening_sockets(const int32_t *processes, size_t count, cuv_item_collector out) {
    bool sees_all = true;
    for (size_t i = 0; i < count; i++) sees_all &= add_listening_sockets(processes[i], out);
    return sees_all;
}
#endif
