// SPDX-License-Identifier: MIT
// Statistics about the tunnels of an endpoint. A plain value.

import PikoCore

/// The protocols and the traffic of an endpoint's tunnels on one loop. A forwarded connection counts once, at the node
/// of its tunnel.
package struct EndpointTunnelStats: Sendable {
    package private(set) var protocols: Set<String> = []
    package private(set) var load = TunnelLoad()
    /// The shortest round trip among the tunnels, in microseconds.
    package let roundTrip: UInt64?
    package let standbyTunnels: Int

    init(_ tunnels: [ServerTunnel]) {
        roundTrip = TunnelLoad.roundTrip(among: tunnels.map { ($0.load, $0.measureRoundTrip()) })
        protocols = Set(tunnels.compactMap { $0.service.speaks?.rawValue })
        standbyTunnels = tunnels.count { $0.agent.isStandby }
        for tunnel in tunnels { load.add(tunnel.load) }
    }
}
