// SPDX-License-Identifier: MIT
// Lets a forward distinguish a slow service from a dead node. While its upgrade waits for an agent, the node sends
// heartbeats. nginx does not pass on interim responses, so the first heartbeat is an early 101, and the others are
// WebSocket pongs. The final response then follows unchanged, as the first binary message. Loop-confined.

import PikoCore
import PikoEngine

extension ClientConnection {
    /// Must be well below 4 s, the silence after which a forward dials again.
    private static let heartbeatInterval: TimeAmount = .seconds(2)

    /// Only the node that the forward has dialled sends heartbeats. If a peer sent the early 101, the dialled node
    /// could no longer retry with another peer.
    var sendsHeartbeats: Bool { request.tcp?.takesHeartbeats == true && !request.isForwarded }

    func scheduleHeartbeat() { clocks.check = known.beganAt + Self.heartbeatInterval }

    func sendHeartbeat() {
        let phase = request.exchange.phase
        guard let tcp = request.tcp, phase == .selecting || phase == .waiting else { return }
        clocks.check = proxy.loop.now + Self.heartbeatInterval

        if request.isUpgradedEarly {
            ServerWebSocketFrame.pong.withUnsafeBytes { _ = downstream.write($0) }
            return
        }

        request.isUpgradedEarly = true
        // Allow no further request: after the 101, an ingress no longer parses this connection, so a client could forge
        // X-Forwarded-For.
        request.exchange.stopKeepingClient()
        downstream.write(tcp.earlyUpgradeResponse)
    }

    /// A forward that gets heartbeats does not dial again, so the node itself must try another tunnel.
    func tunnelDidFallSilent() {
        handle(request.tcp?.takesHeartbeats == true ? .upstreamDeclined(.declined) : .upstreamSilent)
    }
}

extension Connection {
    /// After an early 101: writes the WebSocket frame header for the final response of `count` bytes.
    package func writeMessageHeader(count: Int) {
        ServerWebSocketFrame.makeMessageHeader(count: count).withUnsafeBytes { _ = write($0, more: true) }
    }
}
