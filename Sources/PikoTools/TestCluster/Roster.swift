// SPDX-License-Identifier: MIT
// The ready nodes of a test cluster, for the load balancer's loops. Protected by a lock that is held briefly for each
// lookup. Only the control loop changes it.

import PikoEngine
import Synchronization

/// The ports that the load balancer serves.
enum BalancedPort: Int, CaseIterable {
    case proxy, upstream, admin
}

/// The nodes that accept connections. Any thread.
final class Roster: Sendable {
    private struct State {
        var nodes: [LocalNodePorts] = []
        /// The next node for each port.
        var turns = Array(repeating: 0, count: BalancedPort.allCases.count)
    }

    private let state = Mutex(State())

    func set(_ nodes: [LocalNodePorts]) { state.withLock { $0.nodes = nodes } }

    /// The addresses for a new connection, starting with the node whose turn it is. Empty if no node is ready.
    func candidates(_ port: BalancedPort) -> [SocketAddress] {
        let (nodes, turn) = state.withLock { state -> ([LocalNodePorts], Int) in
            state.turns[port.rawValue] &+= 1
            return (state.nodes, state.turns[port.rawValue])
        }
        return nodes.indices.map { Self.address(nodes[($0 + turn) % nodes.count], port) }
    }

    private static func address(_ node: LocalNodePorts, _ port: BalancedPort) -> SocketAddress {
        switch port {
        case .proxy: node.proxy.address
        case .upstream: node.upstream.address
        case .admin: node.admin.address
        }
    }
}
