// SPDX-License-Identifier: MIT
// The machine and its other processes, as /proc and /sys show them. machine_darwin.c is the counterpart; there is no
// portable way to ask.
#ifndef _GNU_SOURCE
#define _GNU_SOURCE 1   // pthread_setname_np, environ
#endif
#include "system.h"

#ifdef __linux__
#include <dirent.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "cuv_machine.h"
#include "cuv_process.h"

enum { SHORT_PATH = 320 };   // a fixed path with one file name in it

static void add_text(cuv_item_collector out, const char *text) { out.add(out.ctx, text, strlen(text)); }

const char *const cuv_ca_bundle_paths[] = {
    "/etc/ssl/certs/ca-certificates.crt",                  // Debian, Arch, Alpine, most container images
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",   // Red Hat, Fedora
    "/etc/pki/tls/certs/ca-bundle.crt",                    // older Red Hat
    "/etc/ssl/ca-bundle.pem",                              // SUSE
    "/etc/ssl/cert.pem",                                   // Alpine
    NULL,
};

void cuv_fd_grow_pipe(int fd, int bytes) {
    if (fcntl(fd, F_GETPIPE_SZ) < bytes) fcntl(fd, F_SETPIPE_SZ, bytes);
}

void cuv_name_thread(const char *name) { pthread_setname_np(pthread_self(), name); }

char **cuv_environ(void) { return environ; }

uint64_t cuv_clock_uptime_ms(void) {
    struct timespec time = {0};
    clock_gettime(CLOCK_BOOTTIME, &time);
    return (uint64_t)time.tv_sec * 1000 + (uint64_t)time.tv_nsec / 1000000;
}

// Adds the MAC address of a physical network card. Virtual cards have no `device` entry.
static void add_mac_address(void *ctx, const void *name, size_t length) {
    char path[SHORT_PATH];
    snprintf(path, sizeof path, "/sys/class/net/%.*s/device", (int)length, (const char *)name);
    if (access(path, F_OK) < 0) return;
    snprintf(path, sizeof path, "/sys/class/net/%.*s/address", (int)length, (const char *)name);
    cuv_file_read_prefix(path, *(cuv_item_collector *)ctx);
}

static void add_default_interface(cuv_item_collector out) {
    FILE *table = fopen("/proc/net/route", "re");
    if (!table) return;

    char line[256], name[64], destination[16];
    while (fgets(line, sizeof line, table)) {
        if (sscanf(line, "%63s %15s", name, destination) != 2 || strcmp(destination, "00000000") != 0) continue;
        add_text(out, name);
        break;
    }
    fclose(table);
}

static bool is_variable_set(const char *variable) {
    const char *value = getenv(variable);
    return value && *value;
}

void cuv_machine_read_property(cuv_machine_property fact, cuv_item_collector out) {
    switch (fact) {
    case CUV_FACT_BOOT_ID: cuv_file_read_prefix("/proc/sys/kernel/random/boot_id", out); break;
    case CUV_FACT_NETWORK_ID: {
        char link[64];
        ssize_t length = readlink("/proc/self/ns/net", link, sizeof link);
        if (length > 0) out.add(out.ctx, link, (size_t)length);
        break;
    }
    case CUV_FACT_HARDWARE_IDS:
        cuv_file_read_prefix("/sys/class/dmi/id/product_uuid", out);
        cuv_file_read_prefix("/proc/device-tree/serial-number", out);
        cuv_folder_list("/sys/class/net", (cuv_item_collector){add_mac_address, &out});
        break;
    case CUV_FACT_INSTALLATION_ID: cuv_file_read_prefix("/etc/machine-id", out); break;
    case CUV_FACT_HOST_NAMES:
        cuv_file_read_prefix("/etc/hostname", out);
        cuv_file_read_prefix("/proc/sys/kernel/hostname", out);
        break;
    case CUV_FACT_DEFAULT_INTERFACE: add_default_interface(out); break;
    case CUV_FACT_CONGESTION_CONTROL: cuv_file_read_prefix("/proc/sys/net/ipv4/tcp_congestion_control", out); break;
    case CUV_FACT_BROWSER:
        if (is_variable_set("DISPLAY") || is_variable_set("WAYLAND_DISPLAY")) add_text(out, "xdg-open");
        break;
    }
}

// Other processes.

static FILE *open_proc_file(int32_t process, const char *name) {
    char path[SHORT_PATH];
    if (process == 0) snprintf(path, sizeof path, "/proc/self/%s", name);
    else snprintf(path, sizeof path, "/proc/%d/%s", process, name);
    return fopen(path, "re");
}

// Collects the parts of a file, without their separator.
static void add_proc_file_fields(int32_t process, const char *name, char separator, cuv_item_collector out) {
    FILE *file = open_proc_file(process, name);
    if (!file) return;

    char *part = NULL;
    size_t room = 0;
    for (ssize_t length; (length = getdelim(&part, &room, separator, file)) > 0;)
        out.add(out.ctx, part, (size_t)length - (part[length - 1] == separator));
    free(part);
    fclose(file);
}

static void add_if_number(void *ctx, const void *name, size_t length) {
    const cuv_item_collector *out = ctx;
    char first = *(const char *)name;
    if (first >= '1' && first <= '9') out->add(out->ctx, name, length);
}

void cuv_processes_list(cuv_item_collector out) { cuv_folder_list("/proc", (cuv_item_collector){add_if_number, &out}); }

void cuv_pid_name(int32_t process, cuv_item_collector out) { add_proc_file_fields(process, "comm", '\n', out); }

void cuv_pid_arguments(int32_t process, cuv_item_collector out) {
    add_proc_file_fields(process, "cmdline", 0, out);
}

void cuv_pid_working_directory(int32_t process, cuv_item_collector out) {
    char link[SHORT_PATH], path[PATH_MAX];
    snprintf(link, sizeof link, "/proc/%d/cwd", process);
    ssize_t length = readlink(link, path, sizeof path);
    if (length > 0) out.add(out.ctx, path, (size_t)length);
}

void cuv_pid_resolve_path(int32_t process, const char *path, cuv_item_collector out) {
    char resolved[PATH_MAX];
    int length = snprintf(resolved, sizeof resolved, "/proc/%d/%s%s", process, *path == '/' ? "root" : "cwd/", path);
    if (length < (int)sizeof resolved) add_text(out, resolved);
}

bool cuv_pid_parent_and_user(int32_t process, int32_t *parent, int64_t *user) {
    FILE *file = open_proc_file(process, "status");
    if (!file) return false;

    char line[256];
    unsigned real, effective, saved;
    bool has_parent = false;
    bool has_user = false;
    while (!has_user && fgets(line, sizeof line, file)) {
        has_parent |= sscanf(line, "PPid: %d", parent) == 1;
        has_user = sscanf(line, "Uid: %u %u %u", &real, &effective, &saved) == 3;
    }
    fclose(file);
    if (has_user) *user = real == effective && real == saved ? (int64_t)real : -1;
    return has_parent && has_user;
}

typedef struct inode_set {
    unsigned long *all;
    size_t count, room;
} inode_set;

static int compare_inodes(const void *one, const void *other) {
    unsigned long first = *(const unsigned long *)one;
    unsigned long second = *(const unsigned long *)other;
    return (first > second) - (first < second);
}

static bool has_inode(const inode_set *sockets, unsigned long inode) {
    return bsearch(&inode, sockets->all, sockets->count, sizeof inode, compare_inodes) != NULL;
}

// Adds the inodes of the sockets among a process's descriptors. The caller frees `all`.
static inode_set add_socket_inodes(inode_set sockets, int32_t process) {
    char path[SHORT_PATH];
    snprintf(path, sizeof path, "/proc/%d/fd", process);
    DIR *descriptors = opendir(path);
    if (!descriptors) return sockets;

    for (const struct dirent *entry; (entry = readdir(descriptors));) {
        char link[64] = {0};
        unsigned long inode;
        if (readlinkat(dirfd(descriptors), entry->d_name, link, sizeof link - 1) < 0) continue;
        if (sscanf(link, "socket:[%lu]", &inode) != 1) continue;

        if (sockets.count == sockets.room) {
            unsigned long *more = realloc(sockets.all, (2 * sockets.room + 64) * sizeof inode);
            if (!more) break;
            sockets.all = more;
            sockets.room = 2 * sockets.room + 64;
        }
        sockets.all[sockets.count++] = inode;
    }
    closedir(descriptors);
    return sockets;
}

// Reads the socket table of our own network namespace: ports in another namespace cannot conflict with ours.
static void add_listening_ports(
    const char *table, const char *protocol, unsigned wanted, const inode_set *own, cuv_item_collector out) {
    FILE *file = open_proc_file(0, table);
    if (!file) return;

    char line[512], item[16];
    while (fgets(line, sizeof line, file)) {
        unsigned port, state;
        unsigned long inode;
        if (sscanf(line, "%*s %*[^:]:%x %*s %x %*s %*s %*s %*s %*s %lu", &port, &state, &inode) != 3) continue;
        if (state != wanted || !has_inode(own, inode)) continue;
        snprintf(item, sizeof item, "%s %u", protocol, port);
        add_text(out, item);
    }
    fclose(file);
}

static void add_unix_socket_paths(const inode_set *own, cuv_item_collector out) {
    FILE *file = open_proc_file(0, "net/unix");
    if (!file) return;

    char line[512], item[256] = "unix ";
    while (fgets(line, sizeof line, file)) {
        unsigned long inode;
        if (sscanf(line, "%*s %*s %*s %*s %*s %*s %lu %200[^\n]", &inode, item + 5) != 2) continue;
        if (has_inode(own, inode)) add_text(out, item);
    }
    fclose(file);
}

uint64_t cuv_abstract_socket_identity(const char *name) {
    FILE *file = open_proc_file(0, "net/unix");
    if (!file) return 0;

    enum { UNCONNECTED = 1 };
    uint64_t sum = 0;
    size_t length = strlen(name);
    char line[512], bound[256];
    while (fgets(line, sizeof line, file)) {
        unsigned type, state;
        unsigned long inode;
        if (sscanf(line, "%*s %*s %*s %*s %x %x %lu %200[^\n]", &type, &state, &inode, bound) != 4) continue;
        // Accepted sockets have the name too. A datagram socket counts as connected once it has a client.
        if (state != UNCONNECTED && type != SOCK_DGRAM) continue;
        if (strncmp(bound, name, length) == 0 && (bound[length] == 0 || bound[length] == '@')) sum += inode;
    }
    fclose(file);
    return sum;
}

// Returns whether the process runs, but we may not read its descriptors. A zombie has no command line, so it does not
// count.
static bool is_descriptor_access_denied(int32_t process) {
    char path[SHORT_PATH], link[1];
    snprintf(path, sizeof path, "/proc/%d/fd/2", process);
    if (readlink(path, link, sizeof link) > 0) return false;

    FILE *words = open_proc_file(process, "cmdline");
    bool is_running = words && fgetc(words) != EOF;
    if (words) fclose(words);
    return is_running;
}

// Each table lists all connections of the machine, so it is read once for all processes.
bool cuv_pid_listening_sockets(const int32_t *processes, size_t count, cuv_item_collector out) {
    enum { LISTENING = 0x0A, WITHOUT_PEER = 0x07 };   // TCP_LISTEN, and TCP_CLOSE for a UDP socket
    bool sees_all = true;
    inode_set sockets = {0};
    for (size_t i = 0; i < count; i++) {
        if (is_descriptor_access_denied(processes[i])) sees_all = false;
        else sockets = add_socket_inodes(sockets, processes[i]);
    }

    if (sockets.count > 0) {
        qsort(sockets.all, sockets.count, sizeof *sockets.all, compare_inodes);
        add_listening_ports("net/tcp", "tcp", LISTENING, &sockets, out);
        add_listening_ports("net/tcp6", "tcp", LISTENING, &sockets, out);
        add_listening_ports("net/udp", "udp", WITHOUT_PEER, &sockets, out);
        add_listening_ports("net/udp6", "udp", WITHOUT_PEER, &sockets, out);
        add_unix_socket_paths(&sockets, out);
    }
    free(sockets.all);
    return sees_all;
}
#endif
