// SPDX-License-Identifier: MIT
// Implements resume_closing.h. Loop thread only.
#include "resume_closing.h"

#include <uv.h>

#include "core/loop_uv.h"
#include "cuv_timer.h"
#include "resume_frames.h"
#include "ws/ws_stream.h"

typedef struct closing_carrier {
    cuv_stream *carrier;
    cuv_timer *timer;
    cuv_hook stop;             // runs when the loop is asked to stop
    bool is_spent;             // a WebSocket whose bytes the peer has acknowledged, so a stopping loop need not wait
    bool is_replaced;          // the stream continues on another carrier, so this one may have stalled
} closing_carrier;

static size_t discard_bytes(void *ctx, cuv_stream *carrier, const uint8_t *bytes, size_t count) {
    (void)ctx;
    (void)carrier;
    (void)bytes;
    return count;
}

static void on_closing_carrier_closed(void *ctx, cuv_stream *carrier, int status) {
    (void)status;
    closing_carrier *e = ctx;
    if (!e) return;
    cuv_timer_free(&e->timer);
    cuv_hook_cancel(&e->stop);
    cuv_object_give(carrier->loop, e, sizeof *e);
}

static const cuv_reader closing_reader = {.on_read = discard_bytes};
static const cuv_owner closing_owner = {.on_closed = on_closing_carrier_closed};

static void on_closing_timeout(void *ctx) {
    closing_carrier *e = ctx;
    if (e->is_replaced) return cuv_stream_abort(e->carrier);
    if (e->is_spent && cuv_loop_is_stopping(e->carrier->loop)) ws_omit_close_frame(e->carrier);
    cuv_stream_close(e->carrier);
}

static void on_loop_stop(cuv_hook *hook) {
    closing_carrier *e = CUV_CONTAINER(hook, closing_carrier, stop);
    cuv_timer_arm(e->timer, e->is_spent ? 0 : CUV_DRAIN_BRIEF_MS);
}

// Returns NULL when out of memory.
static closing_carrier *closing_carrier_new(cuv_stream *carrier, bool is_delivered) {
    cuv_loop *loop = carrier->loop;
    closing_carrier *e = cuv_object_take(loop, sizeof *e);
    if (!e) return NULL;
    e->timer = cuv_timer_new(loop, on_closing_timeout, e);
    if (!e->timer) {
        cuv_object_give(loop, e, sizeof *e);
        return NULL;
    }
    e->carrier = carrier;
    e->is_spent = is_delivered && ws_is_websocket(carrier);
    e->stop.run = on_loop_stop;
    cuv_list_add(&loop->at_stop, &e->stop.link);
    if (cuv_loop_is_stopping(loop)) on_loop_stop(&e->stop);
    else cuv_timer_arm(e->timer, CUV_DRAIN_STALL_MS);
    return e;
}

// Half-closes the carrier after its last bytes, and closes it when the peer has ended it too, or after a timeout. If a
// client closed its WebSocket at once, the node would reset the tunnel's stream, perhaps before it has passed on
// everything.
static void start_closing_carrier(cuv_stream *carrier, closing_carrier *e) {
    cuv_stream_take_over(carrier, &closing_owner, NULL, &closing_reader, e);
    cuv_stream_read_start(carrier);
    if (!e || cuv_stream_shut(carrier) < 0) cuv_stream_close(carrier);
}

void resume_end_carrier(cuv_stream *carrier, bool is_delivered) {
    start_closing_carrier(carrier, closing_carrier_new(carrier, is_delivered));
}

void resume_end_replaced_carrier(cuv_stream *carrier) {
    closing_carrier *e = closing_carrier_new(carrier, false);
    if (!e) return resume_abort_carrier(carrier);
    e->is_replaced = true;
    if (!cuv_loop_is_stopping(carrier->loop)) cuv_timer_arm(e->timer, CUV_DRAIN_LINGER_MS);
    start_closing_carrier(carrier, e);
}
