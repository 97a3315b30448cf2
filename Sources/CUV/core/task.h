// SPDX-License-Identifier: MIT
// Runs blocking work on a few separate threads, so that no loop has to wait for it. Used for work that cannot be
// interrupted, such as the system's resolver. A cancelled task ends by itself later.
#ifndef CUV_TASK_H
#define CUV_TASK_H

#include "list.h"

typedef struct cuv_task cuv_task;

/// A task. Embedded in the object that it works for.
struct cuv_task {
    /// Does the work, on another thread. It may block. Until `done` runs, the code that started the task must not
    /// access the data that `work` uses.
    void (*work)(cuv_task *task);
    /// Called once on the loop's thread when the work is done, unless the task was cancelled. The code that started the
    /// task owns it again.
    void (*done)(cuv_task *task);
    /// Frees a cancelled task. Any thread.
    void (*drop)(cuv_task *task);
    // The fields below belong to task.c and are protected by its lock.
    cuv_link link;    // in the queue of waiting tasks
    cuv_loop *loop;   // NULL after the task was cancelled
    enum { CUV_TASK_IDLE, CUV_TASK_WAITING, CUV_TASK_WORKING, CUV_TASK_POSTED } state;
};

/// Starts a task. Its three functions must be set. The caller must keep the loop alive until the task is done or
/// cancelled. Returns 0 or an error.
int cuv_task_start(cuv_task *task, cuv_loop *loop);

/// Cancels a task: `done` is not called. Returns true if the caller must free the task, or false if `drop` frees it
/// later. Loop thread only.
bool cuv_task_give_up(cuv_task *task);

#endif
