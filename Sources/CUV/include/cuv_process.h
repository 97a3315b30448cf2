// SPDX-License-Identifier: MIT
// This process, its children, and the other processes of the machine. Any thread, unless noted.
#ifndef CUV_PROCESS_H
#define CUV_PROCESS_H

#include "cuv_file.h"

// This process.

int32_t cuv_process_id(void);
bool cuv_process_is_session_leader(void);
int32_t cuv_process_parent_id(void);
/// Returns the effective user id.
uint32_t cuv_process_user_id(void);
/// Passes the name of the effective user to `out`.
int cuv_process_user_name(cuv_item_collector out);
/// Passes the path of this process's executable to `out`.
int cuv_process_executable_path(cuv_item_collector out);

/// Flushes standard output and ends the process.
__attribute__((noreturn)) void cuv_process_exit(int status);
void cuv_process_flush_output(void);
/// Opens /dev/null for each of the descriptors 0, 1 and 2 that is closed.
void cuv_process_reopen_closed_stdio(void);
/// Whether the session of the process has a terminal that is still open.
bool cuv_process_has_terminal(void);
/// Sets the umask, and returns the previous one.
uint32_t cuv_process_set_umask(uint32_t mask);
/// Blocks the calling thread.
void cuv_sleep(uint64_t milliseconds);

/// Collects the value of an environment variable, if it is set.
void cuv_environment_get(const char *name, cuv_item_collector out);
/// Removes an environment variable. Call it before other threads read the environment.
void cuv_environment_remove(const char *name);

/// Returns the CPU time so far, in user and system mode.
double cuv_process_cpu_seconds(void);
uint64_t cuv_process_resident_bytes(void);
uint64_t cuv_process_count_descriptors(void);
uint64_t cuv_process_max_descriptors(void);
/// Returns whether one of several users of the process's descriptors, which has `held` of them, may open another. It
/// must leave as many free as it holds, up to a quarter of all. So some are left however many users never close any.
bool cuv_process_may_add_descriptor(uint32_t held);
/// Seconds since the start of the process, including the time in which the machine slept.
double cuv_process_age(void);
/// The memory and the processors that the process may use: those of the machine, or of its container. Returns
/// false if a limit could not be read, for lack of descriptors or memory.
bool cuv_process_limits(uint64_t *memory, uint32_t *processors);

// Signals.

/// The signal numbers of this operating system.
extern const struct cuv_signal_numbers {
    int32_t hang_up, interrupt, quit, terminate, kill, child_ended, user1, user2, alarm, window_changed;
} cuv_signals;

bool cuv_signal_is_ignored(int number);
/// Restores a signal's default action.
void cuv_signal_restore_default(int number);
/// Blocks or unblocks a signal for the calling thread and the threads that it starts.
void cuv_signal_set_blocked(int number, bool is_blocked);
/// Sends a signal to a process. A negative `process` names a process group.
void cuv_signal_send(int32_t process, int number);

// Children.

typedef enum cuv_child_output {
    CUV_OUTPUT_INHERITED,   ///< also inherits standard input; in the other modes, that is /dev/null
    CUV_OUTPUT_DISCARDED,
    CUV_OUTPUT_CAPTURED,    ///< standard output and standard error go to a pipe
} cuv_child_output;

typedef struct cuv_child_options {
    cuv_child_output output;
    bool has_own_group;           ///< Ctrl-C does not reach it
    bool keeps_ignored_signals;   ///< as in a shell; otherwise all signals get their default action
} cuv_child_options;

/// Starts a program, and returns its process id or an error. `words` (its name and arguments) and `variables`
/// (NAME=value, added to ours) are strings that each end with a NUL. Without a `path`, the name is looked up in PATH.
/// With CUV_OUTPUT_CAPTURED, *output is the end of the pipe, which the caller closes.
int32_t cuv_child_start(
    const char *path, const uint8_t *words, size_t words_size, const uint8_t *variables, size_t variables_size,
    cuv_child_options options, int *output);

/// Whether a child is in the process group of this process.
bool cuv_child_shares_group(int32_t process);

enum { CUV_CHILD_UNKNOWN = -1, CUV_CHILD_RUNNING = -2 };

/// Reaps a child. Returns its exit status, 128 plus the number of the signal that ended it, CUV_CHILD_RUNNING, or
/// CUV_CHILD_UNKNOWN if other code has reaped it.
int32_t cuv_child_reap(int32_t process, bool waits);
/// Reaps all children that have ended, as process 1 must. Returns the status of `process`, or CUV_CHILD_RUNNING.
int32_t cuv_child_reap_all(int32_t process);

// Other processes. Each function can block. Nothing is collected for a process that has ended or is hidden.

/// Collects the ids of all processes, as decimal text.
void cuv_processes_list(cuv_item_collector out);
/// Collects the short name of the program. `process` 0 is this one.
void cuv_pid_name(int32_t process, cuv_item_collector out);
/// Collects the words of the command line.
void cuv_pid_arguments(int32_t process, cuv_item_collector out);
/// Collects the working directory, as the process itself would name it.
void cuv_pid_working_directory(int32_t process, cuv_item_collector out);
/// Translates a path of the other process into one that this process can open.
void cuv_pid_resolve_path(int32_t process, const char *path, cuv_item_collector out);

/// Reads the parent and the user of a process. Returns false if they are unknown. *user is -1 if the real, effective
/// and saved user differ.
bool cuv_pid_parent_and_user(int32_t process, int32_t *parent, int64_t *user);

/// Collects the listening sockets of the processes, as "tcp 8000", "udp 53" or "unix /path". Returns false if one of
/// them runs, but this user may not see its sockets.
bool cuv_pid_listening_sockets(const int32_t *processes, size_t count, cuv_item_collector out);
/// Returns the sum of the inodes of the Unix sockets that are bound to this name, such as "@dbus", up to a NUL.
uint64_t cuv_abstract_socket_identity(const char *name);

#endif
