// SPDX-License-Identifier: MIT
// Lets a forward distinguish a slow service from a dead node. While its upgrade waits for an agent, the node sends
// heartbeats. nginx does not pass on interim responses, so the first heartbeat is an early 101, and the others are
// WebSocket pongs. The final response then follows unchanged, as the first binary message. Loop-confined.

import PikoCore
import PikoEngine

enum DialHeartbeat {
    /// Must be well below 4 s, the silence after which a forward dials again.
    static let interval: TimeAmount = .seconds(2)

    /// Returns false if the upgrade no longer waits.
    static func send(to client: Connection, for request: inout ProxyRequest) -> Bool {
        let phase = request.exchange.phase
        guard let tcp = request.tcp, phase == .selecting || phase == .waiting else { return false }

        if request.isUpgradedEarly {
            ServerWebSocketFrame.pong.withUnsafeBytes { _ = client.write($0) }
            return true
        }

        request.isUpgradedEarly = true
        // Allow no further request: after the 101, an ingress no longer parses this connection, so a client could forge
        // X-Forwarded-For.
        request.exchange.stopKeepingClient()
        client.write(tcp.earlyUpgradeResponse)
        return true
    }
}

extension Connection {
    /// After an early 101: writes the WebSocket frame header for the final response of `count` bytes.
    package func writeMessageHeader(count: Int) {
        ServerWebSocketFrame.makeMessageHeader(count: count).withUnsafeBytes { _ = write($0, more: true) }
    }
}
