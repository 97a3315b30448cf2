// SPDX-License-Identifier: MIT
// The buffer budget that all loops of the process share. core/budget.c explains it.
#ifndef CUV_MEMORY_H
#define CUV_MEMORY_H

#include "cuv_stream.h"

typedef struct cuv_memory_usage {
    int64_t bytes;             ///< in all buffers, including the free lists
    uint64_t stalled_aborts;   ///< streams that made no progress while the budget was used up
    uint64_t ceiling_aborts;   ///< streams that were aborted at the hard ceiling
} cuv_memory_usage;

/// Sets the budget in bytes. The hard ceiling is twice as much. Aborted streams end with CUV_E_NO_MEMORY. 0, the
/// default: no limit. Any thread.
void cuv_memory_set_limit(int64_t bytes);

/// Sets the function that a loop calls after it has aborted streams. Any thread.
void cuv_memory_set_abort_handler(void (*handler)(void));

/// Sets a function that runs every two seconds while streams are buffering, on one of their loops. It may set a new
/// limit, but must not use a stream. Any thread.
void cuv_memory_set_load_handler(void (*handler)(void));

/// Returns the buffer memory in use, and the number of aborts so far. Any thread.
cuv_memory_usage cuv_memory_read_usage(void);

/// The account names the owner, such as a tenant, whose share of the budget a stream uses. The default is 0. A stream
/// has the account of its carrier, and new streams of a yamux session get that of the session's carrier.
/// Loop thread only.
void cuv_stream_set_account(cuv_stream *stream, uint64_t account);
uint64_t cuv_stream_account(const cuv_stream *stream);

#endif
