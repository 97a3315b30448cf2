// SPDX-License-Identifier: MIT
// This process on Linux: systemd, control groups, its statistics in /proc, and the release of memory.
#ifndef _GNU_SOURCE
#define _GNU_SOURCE 1   // dl_iterate_phdr
#endif
#include "system.h"

#if CUV_LINUX
#include <dirent.h>
#include <errno.h>
#include <limits.h>
#include <link.h>
#include <linux/magic.h>
#include <malloc.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "CUV.h"

// systemd.

bool cuv_machine_has_systemd(void) { return access("/run/systemd/system", F_OK) == 0; }

bool cuv_notify_systemd_with_fd(const char *state, int fd) {
    const char *path = getenv("NOTIFY_SOCKET");
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    size_t length = path ? strlen(path) : 0;
    if (length < 2 || length >= sizeof address.sun_path) return false;
    memcpy(address.sun_path, path, length);
    if (address.sun_path[0] == '@') address.sun_path[0] = 0;   // an abstract socket name

    struct iovec text = {.iov_base = (void *)(uintptr_t)state, .iov_len = strlen(state)};
    struct msghdr message = {.msg_name = &address, .msg_iov = &text, .msg_iovlen = 1,
        .msg_namelen = (socklen_t)(offsetof(struct sockaddr_un, sun_path) + length)};

    union {
        char bytes[CMSG_SPACE(sizeof fd)];
        struct cmsghdr header;
    } control = {0};
    if (fd >= 0) {
        control.header.cmsg_len = CMSG_LEN(sizeof fd);
        control.header.cmsg_level = SOL_SOCKET;
        control.header.cmsg_type = SCM_RIGHTS;
        memcpy(control.bytes + CMSG_LEN(0), &fd, sizeof fd);
        message.msg_control = control.bytes;
        message.msg_controllen = sizeof control.bytes;
    }

    int sender = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (sender < 0) return false;
    bool is_sent = sendmsg(sender, &message, MSG_NOSIGNAL) >= 0;
    close(sender);
    return is_sent;
}

// Limits.

// A file that cannot be opened at the moment must not look like a limit that was lifted.
static _Thread_local bool has_missed_file;

static FILE *open_system_file(const char *path) {
    FILE *file = fopen(path, "re");
    if (!file && (errno == EMFILE || errno == ENFILE || errno == ENOMEM)) has_missed_file = true;
    return file;
}

// Reads up to two numbers from the start of a file. Those that are missing, or a word such as "max", are 0.
__attribute__((format(printf, 2, 3))) static void read_two_numbers(long long numbers[2], const char *format, ...) {
    char path[PATH_MAX];
    va_list parts;
    va_start(parts, format);
    vsnprintf(path, sizeof path, format, parts);
    va_end(parts);

    numbers[0] = 0;
    numbers[1] = 0;
    FILE *file = open_system_file(path);
    if (!file) return;
    char line[128], *rest;
    if (fgets(line, sizeof line, file)) {
        numbers[0] = strtoll(line, &rest, 10);
        numbers[1] = strtoll(rest, NULL, 10);
    }
    fclose(file);
}

// Returns the lowest limit of a cgroup v1 and its ancestors, which a container cannot see. ECS sets a task's there.
// Old kernels add up all descendants for this file, so only the innermost one is read, and never that of the host's
// root, which has no limit. Returns 0 if the group is not visible.
static long long read_hierarchical_limit(const char *root, const char *group) {
    char line[PATH_MAX];
    snprintf(line, sizeof line, "%s/sys/fs/cgroup/memory%s/release_agent", root, group);
    if (access(line, F_OK) == 0) return 0;

    snprintf(line, sizeof line, "%s/sys/fs/cgroup/memory%s/memory.stat", root, group);
    FILE *file = open_system_file(line);
    if (!file) return 0;

    long long bytes = 0;
    while (fgets(line, sizeof line, file) && sscanf(line, "hierarchical_memory_limit %lld", &bytes) != 1) continue;
    fclose(file);
    return bytes;
}

static void lower_to(uint64_t *memory, long long bytes) {
    if (bytes > 0 && (uint64_t)bytes < *memory) *memory = (uint64_t)bytes;
}

static bool has_controller(const char *list, const char *name) {
    for (size_t length; *list; list += length + (list[length] == ',')) {
        length = strcspn(list, ",");
        if (length == strlen(name) && strncmp(list, name, length) == 0) return true;
    }
    return false;
}

// Lowers the limits to those of one control group. `controllers` is empty for cgroup v2.
static void clamp_to_one_cgroup(
    const char *root, const char *controllers, const char *group, uint64_t *memory, uint32_t *processors) {
    long long bytes[2] = {0};
    long long quota[2] = {0};
    long long period[2];
    if (!*controllers) {
        // Above memory.high, the kernel throttles the whole process.
        read_two_numbers(bytes, "%s/sys/fs/cgroup%s/memory.high", root, group);
        lower_to(memory, bytes[0]);
        read_two_numbers(bytes, "%s/sys/fs/cgroup%s/memory.max", root, group);
        read_two_numbers(quota, "%s/sys/fs/cgroup%s/cpu.max", root, group);
    }
    if (has_controller(controllers, "memory"))
        read_two_numbers(bytes, "%s/sys/fs/cgroup/memory%s/memory.limit_in_bytes", root, group);
    if (has_controller(controllers, "cpu")) {
        read_two_numbers(quota, "%s/sys/fs/cgroup/cpu%s/cpu.cfs_quota_us", root, group);
        read_two_numbers(period, "%s/sys/fs/cgroup/cpu%s/cpu.cfs_period_us", root, group);
        quota[1] = period[0];
    }

    lower_to(memory, bytes[0]);
    long long share = quota[0] > 0 && quota[1] > 0 ? (quota[0] - 1) / quota[1] + 1 : LLONG_MAX;
    if (share < *processors) *processors = (uint32_t)share;
}

bool cuv_clamp_to_cgroup_limits(const char *root, uint64_t *memory, uint32_t *processors) {
    char line[PATH_MAX];
    snprintf(line, sizeof line, "%s/proc/self/cgroup", root);
    FILE *file = open_system_file(line);
    if (!file) return false;

    // "0::/path" for version 2, "4:cpu,cpuacct:/path" for version 1.
    bool is_limited_by_v2 = false;
    while (fgets(line, sizeof line, file)) {
        char *rest = line;
        strsep(&rest, ":");
        char *controllers = strsep(&rest, ":");
        char *group = strsep(&rest, "\n");
        if (!group) continue;
        // Applies the limits of the group and of each parent group. In a container, often only the root group is
        // visible.
        long long inherited = 0;
        for (char *end = group + strlen(group); end; end = strrchr(group, '/')) {
            *end = 0;
            uint64_t before = *memory;
            if (!inherited && has_controller(controllers, "memory")) inherited = read_hierarchical_limit(root, group);
            lower_to(memory, inherited);
            clamp_to_one_cgroup(root, controllers, group, memory, processors);
            if (*memory < before) is_limited_by_v2 = !*controllers;
        }
    }
    fclose(file);
    return is_limited_by_v2;
}

static _Atomic bool limit_counts_sockets;

// `ip netns exec` mounts a new /sys, which hides the control groups. The process that has started it still sees them.
static void find_cgroup_root(char *root, size_t room) {
    struct statfs mount;
    bool is_hidden = statfs("/sys/fs/cgroup", &mount) == 0 && mount.f_type == SYSFS_MAGIC;
    if (is_hidden) snprintf(root, room, "/proc/%d/root", (int)getppid());
}

bool cuv_process_limits(uint64_t *memory, uint32_t *processors) {
    long pages = sysconf(_SC_PHYS_PAGES);
    *memory = pages > 256 ? (uint64_t)pages * (uint64_t)sysconf(_SC_PAGESIZE) : 1 << 20;
    *processors = (uint32_t)cuv_processor_count();
    has_missed_file = false;
    char root[32] = "";
    find_cgroup_root(root, sizeof root);
    bool is_limited_by_v2 = cuv_clamp_to_cgroup_limits(root, memory, processors);
    if (!has_missed_file) limit_counts_sockets = is_limited_by_v2;
    return !has_missed_file;
}

bool cuv_memory_limit_counts_sockets(void) { return limit_counts_sockets; }

// Statistics.

// Returns /proc/self/exe, which still works after an upgrade has replaced the executable.
int cuv_process_executable_path(cuv_item_collector out) {
    static const char path[] = "/proc/self/exe";
    out.add(out.ctx, path, sizeof path - 1);
    return 0;
}

// uv_resident_set_memory reads /proc/self/stat, whose value lags behind.
uint64_t cuv_process_resident_bytes(void) {
    long long pages[2];
    read_two_numbers(pages, "/proc/self/statm");
    return (uint64_t)pages[1] * (uint64_t)sysconf(_SC_PAGESIZE);
}

uint64_t cuv_process_count_descriptors(void) {
    enum { OTHERS = 3 };   // ".", ".." and the descriptor that reads the folder
    DIR *folder = opendir("/proc/self/fd");
    if (!folder) return 0;

    uint64_t count = 0;
    while (readdir(folder)) count++;
    closedir(folder);
    return count > OTHERS ? count - OTHERS : 0;
}

double cuv_process_age(void) {
    char line[1024];
    FILE *file = fopen("/proc/self/stat", "re");
    // The name in parentheses may contain spaces. The start is the 20th field after it, in clock ticks since the boot.
    const char *field = file && fgets(line, sizeof line, file) ? strrchr(line, ')') : NULL;
    for (int i = 0; i < 20 && field; i++) field = strchr(field + 1, ' ');
    double ticks = field ? (double)strtoull(field, NULL, 10) : 0;
    if (file) fclose(file);
    return (double)cuv_clock_uptime_ms() / 1000 - ticks / (double)sysconf(_SC_CLK_TCK);
}

// Memory.

void cuv_trim_heap(void) {
#ifdef __GLIBC__   // musl returns memory as soon as it is free
    // malloc_trim skips the top of a thread's heap. glibc shrinks that only when the thread frees 64 KiB or more.
    void *volatile block = malloc(64 * 1024);
    free(block);
    malloc_trim(0);
#endif
}

// Drops the resident read-only pages of the executable, which is the first object that dl_iterate_phdr reports. They
// are mapped from the file, so the kernel reloads them when they are needed.
static int release_read_only_pages(struct dl_phdr_info *object, size_t size, void *ctx) {
    (void)size, (void)ctx;
    const uintptr_t page = (uintptr_t)sysconf(_SC_PAGESIZE);
    for (int i = 0; i < object->dlpi_phnum; i++) {
        const ElfW(Phdr) *segment = &object->dlpi_phdr[i];
        if (segment->p_type != PT_LOAD || segment->p_flags & PF_W) continue;
        uintptr_t start = (object->dlpi_addr + segment->p_vaddr) & ~(page - 1);
        uintptr_t end = (object->dlpi_addr + segment->p_vaddr + segment->p_memsz + page - 1) & ~(page - 1);
        madvise((void *)start, end - start, MADV_DONTNEED);
    }
    return 1;
}

void cuv_release_startup_pages(void) {
    dl_iterate_phdr(release_read_only_pages, NULL);
    cuv_trim_heap();
}
#endif
