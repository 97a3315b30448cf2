// SPDX-License-Identifier: MIT
// The lanes of a yamux session, as the yamux_*.c files use them. Loop thread only.
// A note is a control frame about lanes in the tunnel, and a route is the lane state of one stream. Functions run no
// callbacks of the user, except those for counters, unless a comment says so. Each function that sends can end the
// session; lanes and routes stay valid until the current callback of the loop returns.
#ifndef YAMUX_LANES_H
#define YAMUX_LANES_H

#include "cuv_lanes.h"
#include "cw_lane_frame.h"
#include "yamux_parts.h"

enum {
    LANE_PAUSE_MS = 1000,    // a stream's bytes count as one transfer until such a pause
    LANE_TICK_MS = 20,
    LANE_IDLE_MS = 30000,    // a lane that is unused for this long closes
};

typedef struct yamux_lane {
    cuv_link link;            // in lanes->all
    cuv_yamux *session;
    cuv_stream *carrier;      // NULL: closed
    uint32_t id;              // chosen by the side that dialled; 0 until its HELLO
    uint64_t closed_ids;      // a bit for each id, modulo 64, that was reported closed before its HELLO
    bool fin_sent;
    bool fin_received;
    bool is_settled;          // closed, and the peer has reported what arrived
    uint32_t load;            // number of routes that use it
    cuv_link ready;           // the streams on this lane that can send, in round-robin order
    // Payload bytes, modulo 2^32.
    uint32_t sent;
    uint32_t acked;
    uint32_t received;
    uint32_t reported;        // `received` in our last ACK
    cuv_queue copies;         // the data frames that are not acknowledged
    cw_lane_header oldest;    // the header of the first of them, advanced past its acknowledged bytes
    cuv_link resend;          // in lanes->resends
    uint64_t used_ms;         // when data was last sent or received
    uint64_t wrote_ms;
    cuv_liveness life;        // a heartbeat is always expected
    uint64_t retired_ms;      // when its FIN was sent
    cw_lane_header frame;     // the rest of the data frame that is being received
    uint8_t head[CW_LANE_HEADER_SIZE];
    uint8_t head_count;
} yamux_lane;

/// Bytes of a stream that arrived before earlier ones.
typedef struct out_of_order_range {
    struct out_of_order_range *next;
    uint32_t offset;
    cuv_queue bytes;
} out_of_order_range;

/// The lane state of one stream. Offsets count from the first OFFSET note of their direction, modulo 2^32.
typedef struct stream_lane_state {
    yamux_stream *stream;

    // Sending
    cuv_link busy;            // in lanes->busy while it sends more than short bursts
    yamux_lane *lane;         // NULL: the tunnel
    bool has_origin;          // the first OFFSET was sent
    bool is_known;            // the peer has answered the first OFFSET with KNOWN
    uint32_t sent;            // offset of the next byte
    uint32_t announced;       // offset that the peer expects next in the tunnel
    uint32_t unacked;         // number of its frames that lanes keep a copy of
    uint32_t moved;           // bytes since the last pause, saturating
    uint32_t allowance;       // maximum payload of its next frame in the tunnel; 0: no limit
    uint64_t active_ms;       // when it last sent more than a short burst
    uint64_t began_ms;        // when its last pause ended
    uint64_t waits_ms;        // when it began to need a lane of its own; 0: it needs none

    // Receiving
    bool has_peer_origin;     // the first OFFSET has arrived
    uint16_t end_flags;       // FIN and RST that wait for earlier bytes
    uint32_t end_offset;      // the offset at which end_flags apply
    uint32_t next;            // offset of the next byte for the reader
    uint32_t tunnel_offset;   // offset of the next byte in the tunnel
    uint32_t run_count;
    uint32_t early_bytes;     // the memory of the runs
    out_of_order_range *runs;  // sorted by offset
} stream_lane_state;

/// The streams of a tunnel share one TCP connection. On a lossy path they share one small congestion window, and behind
/// a proxy a download queues in front of all other streams. So long transfers move to lanes: further connections
/// between the same agent and node.
///
/// Only data uses a lane; SYN, FIN, RST and window updates stay in the tunnel. Each frame on a lane carries its offset
/// in the stream, and a note in the tunnel gives the offset of the frames that follow there. So a stream can change its
/// connection at any byte, and the receiver restores the order. The sender keeps a copy of each lane frame until it is
/// acknowledged. When a lane closes, both ends report what has arrived, and the rest is resent in the tunnel. No byte
/// arrives twice, and a broken lane resets no stream.
///
/// This object exists only while a session has lanes, or long streams on a path with a long round trip.
typedef struct yamux_lanes {
    cuv_yamux *session;
    cuv_path_survey *survey;  // that of the session's path; valid until the session is over
    cuv_timer *timer;
    cuv_hook flush;           // sends on the lanes
    cuv_hook review;          // asks for lanes
    cuv_link all;
    cuv_link busy;            // the routes that send more than short bursts
    cuv_link held;            // streams that wait for a lane
    cuv_link resends;         // settled lanes with bytes that have not arrived
    int64_t copied_bytes;     // in the `copies` of all lanes
    uint32_t busy_count;
    uint32_t open_count;      // lanes with a carrier
    uint32_t count;           // all lanes in `all`, including closed ones
    bool is_ticking;          // the timer fires within LANE_TICK_MS
    bool is_unavailable;      // no more lanes are expected
    bool needs_rate;          // a stream has not fitted into the tunnel, so the path is measured now
    uint32_t wanted;          // the number of lanes that the node has requested with WANT
    uint64_t wanted_ms;
    uint64_t used_ms;         // when a long stream or a lane last needed this object
    uint32_t last_stream;     // the id of the small stream that was active last
    uint64_t last_ms;         // when that was
    uint64_t other_ms;        // when another small stream was active last
} yamux_lanes;

// yamux_lanes.c: the set of lanes of a session.
/// Returns session->lanes, and creates it if needed. Returns NULL only when out of memory.
yamux_lanes *lanes_get_or_create(cuv_yamux *session);
/// Makes the timer fire within LANE_TICK_MS.
void lanes_start_ticking(yamux_lanes *lanes);
/// Returns whether more lanes can open.
bool lanes_can_open_more(const yamux_lanes *lanes);
/// Records that bytes have arrived on a lane.
void lanes_record_activity(yamux_lanes *lanes);
/// Handles a lane control frame that concerns no stream: WANT, UNAVAILABLE, CLOSED or CLOSED_ACK. Runs callbacks of the
/// user.
void lanes_handle_control_frame(cuv_yamux *session, const cw_yamux_header *note);
/// Aborts all lanes, because the session has ended.
void lanes_abort_all(yamux_lanes *lanes);
void lanes_free(yamux_lanes *lanes);

// yamux_lane.c: one connection.
/// Returns NULL only when out of memory.
yamux_lane *lane_new(yamux_lanes *lanes, cuv_stream *carrier, uint32_t id);
void lane_free(yamux_lane *lane);
/// Returns whether data may be sent on the lane.
bool lane_is_open(const yamux_lane *lane);
/// Returns whether the peer's acknowledgement or heartbeat is overdue.
bool lane_is_stalled(const yamux_lane *lane);
/// Sends queued data while the carrier has room. Calls on_drain.
void lane_send_queued_data(yamux_lane *lane);
/// Sends no more data on the lane, and asks the peer to do the same.
void lane_retire(yamux_lane *lane);
/// Acknowledges data and checks the timeouts. Returns whether the lane needs the next tick too.
bool lane_tick(yamux_lane *lane);
/// Closes the lane's carrier without sending a note. `error` goes to on_lane_closed. The carrier is aborted if `error`
/// is not 0 or the session has ended, and otherwise closed gracefully.
void lane_drop_carrier(yamux_lane *lane, int error);
/// Handles the peer's CLOSED or CLOSED_ACK frame. The bytes that the peer has not received are resent in the tunnel.
void lane_handle_closed_frame(yamux_lane *lane, const cw_yamux_header *note);

// yamux_lane_resend.c: the bytes that the peer has not acknowledged.
/// Returns whether the buffer budget allows keeping more sent frames for resending.
bool lanes_have_resend_memory(const yamux_lanes *lanes);
/// Copies a data frame before it is sent. Returns false if that fails; the lane must then send no more data.
bool lane_copy_for_resend(yamux_lane *lane, const cuv_span *frame, int count);
void lane_drop_resend_copies(yamux_lane *lane);
/// Releases the copies of acknowledged bytes. Returns false if `count` is beyond the sent bytes, or below an earlier
/// ACK.
bool lane_handle_ack(yamux_lane *lane, uint32_t count);
/// Resends up to `max` lost bytes in the tunnel, from the first closed lane in lanes->resends.
void lanes_resend_in_tunnel(yamux_lanes *lanes, size_t max);

// yamux_lane_choice.c: which connection a stream sends on.
/// Returns whether a write of `count` bytes must go through the stream's queue.
bool lane_must_queue_write(yamux_stream *stream, size_t count);
/// Queues a stream that has data on a lane, or holds it until a lane opens. Returns false if it should use the tunnel.
bool lane_schedule_stream(yamux_stream *stream);
/// Records traffic that would suffer from a queue in the tunnel.
void lanes_record_small_stream(yamux_lanes *lanes, uint32_t id);
/// Records that the stream has sent `count` bytes, on any connection.
void lane_record_sent(stream_lane_state *route, size_t count);
/// Takes the route off its lane. The caller must schedule the route's stream for sending again.
void lane_unassign_stream(stream_lane_state *route);
/// Takes the route off its lane, and removes it from lanes->busy.
void lane_mark_stream_idle(stream_lane_state *route);
/// Returns whether the route waits for a lane of its own.
bool stream_needs_own_lane(const stream_lane_state *route);

// yamux_lane_order.c: the offsets of a stream.
/// Returns stream->route, and creates it if needed. Returns NULL only when out of memory.
stream_lane_state *stream_get_or_create_lane_state(yamux_stream *stream);
/// Discards what the route holds, because its stream has left the table.
void stream_clear_lane_state(stream_lane_state *route);
/// Sends the stream's first OFFSET note, unless that was done before. The stream's SYN must not be waiting to be sent.
void lane_send_first_offset(stream_lane_state *route);
/// Sends an OFFSET note if the stream has used a lane since its last frame in the tunnel. Call it before data, FIN or
/// RST of the stream enters the tunnel.
void lane_announce_offset(stream_lane_state *route);
/// Handles OFFSET or KNOWN. Runs callbacks of the user.
void lane_handle_stream_control(yamux_stream *stream, const cw_yamux_header *note);
/// Deliver payload that has arrived on a lane or in the tunnel, or buffer it if it is early. Both run callbacks of the
/// user.
void lane_receive_payload(yamux_stream *stream, uint32_t offset, const uint8_t *bytes, size_t count);
void lane_receive_tunnel_payload(stream_lane_state *route, const uint8_t *bytes, size_t count);
/// If earlier bytes of the stream are still missing, stores the FIN or RST in `flags` for later and returns true.
bool lane_defer_fin_or_rst(stream_lane_state *route, uint16_t flags);

#endif
