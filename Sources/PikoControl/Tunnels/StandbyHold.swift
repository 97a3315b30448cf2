// SPDX-License-Identifier: MIT
// Keeps new work from a standby for a moment after an outage. Loop-confined.

import PikoCore
import PikoEngine

/// After a restart of the ingress or of the only node, primary and standby redial at random times. Pools and sticky
/// clients would stay with the first one. So a returning standby's node marks the endpoint, and all nodes queue the
/// requests that only a standby could take (`UpstreamSearch.awaitPrimary`). The mark covers all its tunnels.
final class StandbyHold {
    /// An agent that is in use redials within 2 s.
    static let duration: TimeAmount = .seconds(3)

    private let tunnel: TunnelID
    private let endpoint: String
    private let node: ServerNode
    private let loop: EventLoop
    private var timer: Timer?

    /// - Parameter isReturning: the agent has lost a tunnel before this one.
    init(of tunnel: TunnelID, at endpoint: String, isReturning: Bool, node: ServerNode, on loop: EventLoop) {
        self.tunnel = tunnel
        self.endpoint = endpoint
        self.node = node
        self.loop = loop
        if isReturning { standbyDidReturn() }
    }

    var isActive: Bool { timer != nil }

    /// Call it before the tunnel is listed.
    func standbyDidReturn() {
        guard node.directory.read({ $0.expectsPrimary(of: endpoint, now: WallTime.now) }) else { return }
        timer = Timer(on: loop) { [unowned self] in
            timer = nil
            node.registry.set(tunnel, isReturning: false)
        }

        // A request that has waited must leave the standby time to respond.
        let timeout = TimeAmount(node.configuration.proxy.timeout)
        timer?.arm(timeout > .zero ? min(Self.duration, timeout / 2) : Self.duration)
    }
}
