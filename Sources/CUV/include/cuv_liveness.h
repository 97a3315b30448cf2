// SPDX-License-Identifier: MIT
// Decides whether a peer is alive, for yamux sessions, their lanes and the paths of resumable streams. Pure: its user
// has the clock and the timer, sends the pings, and carries out the verdicts. Times are in milliseconds.
#ifndef CUV_LIVENESS_H
#define CUV_LIVENESS_H

#include "cuv_stream.h"

typedef enum cuv_liveness_state {
    CUV_PEER_HEARD,
    CUV_PEER_ASKED,     ///< nothing has arrived since a ping
    CUV_PEER_OVERDUE,   ///< the ping has timed out, but its answer may wait in our own socket
    CUV_PEER_SILENT,    ///< new work goes elsewhere, and open work waits
    CUV_PEER_LOST,
} cuv_liveness_state;

typedef enum cuv_liveness_action {
    CUV_LIVENESS_WAIT,
    CUV_LIVENESS_PING,          ///< send one, and call cuv_liveness_asked
    CUV_LIVENESS_FALL_SILENT,
    CUV_LIVENESS_RECOVER,       ///< a silent peer's system takes our bytes; call cuv_liveness_heard
    CUV_LIVENESS_GIVE_UP,
} cuv_liveness_action;

/// A duration that never ends, and to which times can still be added.
#define CUV_NEVER_MS (1ULL << 40)

typedef struct cuv_liveness_timing {
    uint64_t interval_ms;   ///< without a sign of life, until a ping
    uint64_t timeout_ms;    ///< of a ping
    uint64_t lost_ms;       ///< without a sign of life, until a silent peer is lost; 0: lost when a ping times out
    uint64_t latest_ms;     ///< the time at which a silent peer is lost in any case; 0: none
    bool looks_twice;       ///< whether a timeout leads to CUV_PEER_OVERDUE first
} cuv_liveness_timing;

/// Begin with zeros and cuv_liveness_heard.
typedef struct cuv_liveness {
    uint64_t heard_ms;       ///< when bytes last arrived on this connection itself
    uint64_t sign_ms;        ///< the last sign of life, also on another connection
    uint64_t since_ms;       ///< ASKED: when the timeout began. OVERDUE: when that state ends
    uint64_t progress_ms;    ///< when the peer's system last took bytes while the peer was quiet
    uint64_t acknowledged;   ///< cuv_delivery.acknowledged at the last look
    uint32_t ahead;          ///< bytes whose delivery still extends the timeout; UINT32_MAX: any
    uint32_t used_ms;        ///< when the peer last had a reason to ping often; wraps around
    cuv_liveness_state state;
} cuv_liveness;

/// Any byte shows that the peer is alive, even its own ping. So the answer to ours is not required.
void cuv_liveness_heard(cuv_liveness *life, uint64_t now_ms);
/// The peer was heard on another connection. That answers a ping, but ends no silence.
void cuv_liveness_vouched(cuv_liveness *life, uint64_t at_ms);
/// A ping was sent behind `ahead` bytes, or a heartbeat is expected. It starts the timeout anew.
void cuv_liveness_asked(cuv_liveness *life, uint64_t acknowledged, uint32_t ahead, uint64_t now_ms);
/// The silence is known from elsewhere.
void cuv_liveness_silenced(cuv_liveness *life, uint64_t acknowledged);

static inline bool cuv_liveness_awaits_answer(const cuv_liveness *life) {
    return life->state == CUV_PEER_ASKED || life->state == CUV_PEER_OVERDUE;
}

/// Returns when cuv_liveness_look has something to do.
uint64_t cuv_liveness_due_ms(const cuv_liveness *life, cuv_liveness_timing timing);
/// Call it at that time, or earlier. `delivery` is not read in CUV_PEER_HEARD.
cuv_liveness_action cuv_liveness_look(
    cuv_liveness *life, cuv_liveness_timing timing, cuv_delivery delivery, uint64_t now_ms);

/// Returns whether a ping is so long overdue that new work should wait for an answer.
bool cuv_liveness_is_quiet(const cuv_liveness *life, uint64_t interval_ms, uint64_t now_ms);

/// A client pings often for `watched_ms` after its last use, and rarely from then on. It would then not notice the loss
/// of a new stream, and only the client can resume. So its server asks before it opens one.
static inline void cuv_liveness_used(cuv_liveness *life, uint64_t now_ms) { life->used_ms = (uint32_t)now_ms; }
static inline bool cuv_liveness_is_watched(const cuv_liveness *life, uint32_t watched_ms, uint64_t now_ms) {
    return (uint32_t)now_ms - life->used_ms <= watched_ms;
}

#endif
