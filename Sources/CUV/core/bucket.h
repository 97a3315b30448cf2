// SPDX-License-Identifier: MIT
// How a flow takes its turns at a bucket. The caller passes the loop's time in. Loop thread only.
#ifndef CUV_BUCKET_INTERNAL_H
#define CUV_BUCKET_INTERNAL_H

#include "cuv_bucket.h"
#include "list.h"

/// One user of a bucket. Initialize it with zeros, and set `on_turn`. Remove `link` before you free it.
typedef struct cuv_turn {
    cuv_link link;     // in the bucket's queue while the user waits
    size_t wanted;     // the bytes with which it waits
    size_t used;       // the bytes of its current turn so far
    uint64_t began_ms; // when that turn began
    /// The wait is over. Must not use the bucket inside the call.
    void (*on_turn)(struct cuv_turn *turn);
} cuv_turn;

bool cuv_bucket_has_limit(const cuv_bucket *bucket);
/// Returns how many of `wanted` bytes the user may send now. If none, it is queued, and on_turn follows.
size_t cuv_bucket_allowance(cuv_bucket *bucket, cuv_turn *turn, size_t wanted, uint64_t now_ms);
/// Returns whether bytes that cannot wait may be sent on credit.
bool cuv_bucket_has_credit(cuv_bucket *bucket, uint64_t now_ms);
/// Counts the bytes that the user has sent.
void cuv_bucket_spend(cuv_bucket *bucket, cuv_turn *turn, size_t count);
/// Ends the waits that the tokens suffice for. The bucket's timer calls it. Returns the milliseconds until the next
/// call, or 0 if no user waits.
uint64_t cuv_bucket_serve(cuv_bucket *bucket, uint64_t now_ms);

#endif
