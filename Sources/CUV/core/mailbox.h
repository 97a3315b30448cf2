// SPDX-License-Identifier: MIT
// A loop's mailbox: functions that any thread can post, in order. The loop takes out all of them at once. The mailbox
// is the only part of a loop that other threads access. It does not wake the loop: cuv_mailbox_post tells the caller
// when to do that.
#ifndef CUV_MAILBOX_H
#define CUV_MAILBOX_H

#include <pthread.h>
#include <stdbool.h>
#include <stddef.h>

/// A posted function and its argument.
typedef struct cuv_message {
    void (*fn)(void *ctx);
    void *ctx;
} cuv_message;

/// A growable array of posted functions.
typedef struct cuv_letters {
    cuv_message *messages;
    size_t count;
    size_t capacity;
} cuv_letters;

typedef struct cuv_mailbox {
    pthread_mutex_t lock;
    cuv_letters in;       // protected by `lock`
    bool closed;          // protected by `lock`
    cuv_letters out;      // loop thread only: an empty array, which cuv_mailbox_run exchanges for `in`
} cuv_mailbox;

enum { CUV_POST_QUIET = 0, CUV_POST_WAKE = 1 };

int cuv_mailbox_init(cuv_mailbox *mailbox);
void cuv_mailbox_free(cuv_mailbox *mailbox);

/// Appends a function. Any thread. Returns:
/// - CUV_POST_WAKE if the mailbox was empty. The caller still holds the lock; it must wake the loop and then call
///   cuv_mailbox_unlock. The lock keeps the loop from ending before it is woken.
/// - CUV_POST_QUIET if the loop was already woken.
/// - CUV_E_CLOSED or CUV_E_NO_MEMORY if nothing was appended.
int cuv_mailbox_post(cuv_mailbox *mailbox, void (*fn)(void *ctx), void *ctx);
void cuv_mailbox_unlock(cuv_mailbox *mailbox);

/// Runs all functions that were posted before this call, in order. Loop thread only.
void cuv_mailbox_run(cuv_mailbox *mailbox);

/// Closes the mailbox permanently if it is empty. Returns false if it is not. Loop thread only.
bool cuv_mailbox_close(cuv_mailbox *mailbox);

#endif
