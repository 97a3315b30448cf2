// SPDX-License-Identifier: MIT
// Implements cuv_liveness.h.
#include "cuv_liveness.h"

#include "buf.h"
#include "debug_assert.h"

enum {
    STOOD_STILL_MS = 1000,   // if a look comes this late, our own process has stalled, not the peer
    LAST_LOOK_MS = 50,       // time to read what has already arrived
    QUIET_MS = 500,          // extra time for the answer to a ping before the peer counts as quiet
};

void cuv_liveness_heard(cuv_liveness *life, uint64_t now_ms) {
    CUV_ASSERT(life->state != CUV_PEER_LOST);
    life->heard_ms = life->sign_ms = now_ms;
    life->state = CUV_PEER_HEARD;
}

void cuv_liveness_vouched(cuv_liveness *life, uint64_t at_ms) {
    if (at_ms <= life->sign_ms) return;
    life->sign_ms = at_ms;
    if (cuv_liveness_awaits_answer(life)) life->state = CUV_PEER_HEARD;
}

void cuv_liveness_asked(cuv_liveness *life, uint64_t acknowledged, uint32_t ahead, uint64_t now_ms) {
    CUV_ASSERT(life->state != CUV_PEER_LOST);
    life->acknowledged = acknowledged;
    life->ahead = ahead;
    life->since_ms = now_ms;
    if (life->state != CUV_PEER_SILENT) life->state = CUV_PEER_ASKED;
}

void cuv_liveness_silenced(cuv_liveness *life, uint64_t acknowledged) {
    CUV_ASSERT(life->state != CUV_PEER_SILENT && life->state != CUV_PEER_LOST);
    life->acknowledged = acknowledged;
    life->ahead = UINT32_MAX;
    life->state = CUV_PEER_SILENT;
}

static uint64_t lost_at(const cuv_liveness *life, cuv_liveness_timing timing) {
    uint64_t at = (life->progress_ms > life->sign_ms ? life->progress_ms : life->sign_ms) + timing.lost_ms;
    return timing.latest_ms ? cuv_smaller(at, timing.latest_ms) : at;
}

uint64_t cuv_liveness_due_ms(const cuv_liveness *life, cuv_liveness_timing timing) {
    switch (life->state) {
        case CUV_PEER_HEARD: return life->sign_ms + timing.interval_ms;
        case CUV_PEER_ASKED: return life->since_ms + timing.timeout_ms;
        case CUV_PEER_OVERDUE: return life->since_ms;
        case CUV_PEER_SILENT: return lost_at(life, timing);
        case CUV_PEER_LOST: break;
    }
    return UINT64_MAX;
}

// A thin uplink can take a minute to send what is queued before a ping. The peer is alive as long as its system takes
// these bytes. Once all are taken, that proves nothing: an ingress takes them even if the node behind it is dead.
static bool is_delivering(cuv_liveness *life, cuv_delivery delivery) {
    uint64_t before = life->acknowledged;
    life->acknowledged = delivery.acknowledged;
    if (delivery.acknowledged <= before || life->ahead == 0) return false;
    if (life->ahead == UINT32_MAX) return delivery.is_pending;

    life->ahead -= (uint32_t)cuv_smaller(delivery.acknowledged - before, life->ahead);
    return true;
}

cuv_liveness_action cuv_liveness_look(
    cuv_liveness *life, cuv_liveness_timing timing, cuv_delivery delivery, uint64_t now_ms) {
    CUV_ASSERT(life->state != CUV_PEER_LOST);
    uint64_t due_ms = cuv_liveness_due_ms(life, timing);
    if (life->state == CUV_PEER_HEARD) return now_ms < due_ms ? CUV_LIVENESS_WAIT : CUV_LIVENESS_PING;

    if (is_delivering(life, delivery)) {
        life->since_ms = life->progress_ms = now_ms;
        if (life->state == CUV_PEER_SILENT) return CUV_LIVENESS_RECOVER;
        life->state = CUV_PEER_ASKED;
        return CUV_LIVENESS_WAIT;
    }
    if (now_ms < due_ms) return CUV_LIVENESS_WAIT;

    // There is only one second look: on a machine that is always late, the peer would otherwise never be lost.
    if (life->state == CUV_PEER_ASKED && timing.looks_twice) {
        life->since_ms = now_ms + (now_ms - due_ms >= STOOD_STILL_MS ? STOOD_STILL_MS : LAST_LOOK_MS);
        life->state = CUV_PEER_OVERDUE;
        return CUV_LIVENESS_WAIT;
    }

    bool is_lost = life->state == CUV_PEER_SILENT || lost_at(life, timing) <= now_ms + QUIET_MS;
    life->state = is_lost ? CUV_PEER_LOST : CUV_PEER_SILENT;
    return is_lost ? CUV_LIVENESS_GIVE_UP : CUV_LIVENESS_FALL_SILENT;
}

bool cuv_liveness_is_quiet(const cuv_liveness *life, uint64_t interval_ms, uint64_t now_ms) {
    return now_ms > life->sign_ms + interval_ms + QUIET_MS;
}
