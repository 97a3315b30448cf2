// SPDX-License-Identifier: MIT
// Detects that the network path of a resumable stream has stalled, for example because a node lost power or a firewall
// drops the connection. No TCP reset arrives then, and an ingress in between still acknowledges every byte. So this end
// sends WebSocket pings. The node that has the agent's tunnel answers them, so a slow link between that node and the
// agent does not count as a stall. If the WebSocket is a stream of a yamux session, the session's pings can replace the
// pings on an idle path. Loop thread only.
#ifndef PATH_MONITOR_H
#define PATH_MONITOR_H

#include "core/stream_core.h"

typedef struct path_monitor path_monitor;

/// `on_change` runs when the path stalls, and when it works again. Returns NULL only when out of memory.
path_monitor *path_monitor_new(cuv_loop *loop, void (*on_change)(void *ctx, bool is_stalled), void *ctx);
/// Frees the monitor. This function and all below accept NULL.
void path_monitor_free(path_monitor *watch);

/// Watches the WebSocket `carrier` from now on, or nothing if it is NULL. The new path does not count as stalled.
void path_monitor_set_carrier(path_monitor *watch, cuv_stream *carrier);
/// Stops the pings on an idle path, because the yamux session that carries the path sends its own.
void path_monitor_omit_idle_pings(path_monitor *watch);
/// Sends a ping now, with a short timeout. `silent_ms` is how long the path is already known to be silent.
void path_monitor_probe_now(path_monitor *watch, uint64_t silent_ms);
/// Records that something was sent that the peer must acknowledge.
void path_monitor_record_sent(path_monitor *watch);
/// Records an acknowledgement of the peer. `unacked`: the number of bytes that are still unacknowledged.
void path_monitor_record_ack(path_monitor *watch, uint64_t unacked);
/// Records that `count` bytes of data have arrived from the peer.
void path_monitor_record_received(path_monitor *watch, size_t count);
/// Returns how long the path has shown no sign of life while an ACK or a pong is outstanding; otherwise 0.
uint64_t path_monitor_silent_ms(const path_monitor *watch);

#endif
