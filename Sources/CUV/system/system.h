// SPDX-License-Identifier: MIT
// All platform-specific code is in this folder. Each topic has a file for Linux, and either a real counterpart for
// Darwin or a portable fallback, which macOS uses. -DCUV_PORTABLE selects the fallbacks on Linux, so that tests can run
// them. Any thread.
#ifndef CUV_SYSTEM_H
#define CUV_SYSTEM_H

#if defined(__linux__) && !defined(CUV_PORTABLE)
#define CUV_LINUX 1
#else
#define CUV_LINUX 0
#endif

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/// Sends a state to the service manager, with a descriptor unless `fd` is negative. Returns whether it was sent.
bool cuv_notify_systemd_with_fd(const char *state, int fd);

/// Returns whether the limit that cuv_process_limits has read last counts socket buffers, as that of cgroups v2 does.
bool cuv_memory_limit_counts_sockets(void);

/// Returns free memory of the heap to the system.
void cuv_trim_heap(void);

/// Lets a pipe hold this many bytes, if the system allows it. No effect on other descriptors.
void cuv_fd_grow_pipe(int fd, int bytes);

/// Names the calling thread for debuggers and `top`.
void cuv_name_thread(const char *name);

/// Returns the environment: lines of NAME=value, up to a NULL.
char **cuv_environ(void);

/// Where the system may keep its CA bundle, up to a NULL. OpenSSL itself only looks in the directory that was set when
/// it was built.
extern const char *const cuv_ca_bundle_paths[];

#if CUV_LINUX
/// Lowers the limits to those of the process's control group (v1 or v2), and of its ancestors. `root` is
/// prepended to /proc and /sys; it is empty except in tests. Returns whether a group of v2 has lowered the memory.
bool cuv_clamp_to_cgroup_limits(const char *root, uint64_t *memory, uint32_t *processors);
#endif

#endif
