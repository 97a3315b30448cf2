// SPDX-License-Identifier: MIT
// Gossip on a path that loses packets which are too large for it. Virtual time, seeded; no sockets.

import Testing

@testable import PikoCluster
@testable import PikoCore

@Suite struct GossipPathTests {
    /// What an MTU of 1280 leaves for a packet behind the headers of IPv6 and UDP.
    private static let path = SimulatedCluster.Network(largest: 1280 - 40 - 8)

    /// Gives node 0 more new endpoints than fit into a packet. Returns the milliseconds until all nodes know them.
    private func spread(_ count: Int, packetSize: Int?, sealed: Bool) -> UInt64? {
        var cluster = SimulatedCluster(count, seed: 5, network: Self.path)
        cluster.nodes[0].packetSize = packetSize
        if sealed { for index in cluster.nodes.indices { cluster.nodes[index].keys = [ToyKey(id: 1)] } }
        cluster.startAll()
        #expect(cluster.run(until: 10_000, SimulatedCluster.isConverged) != nil, "a cluster of \(count) forms")
        cluster.run(1_000)
        for index in 0..<200 { cluster.set(0, "service-\(index)", 1) }
        return cluster.run(until: 60_000, SimulatedCluster.isConverged)
    }

    @Test("gossip: many new endpoints are known within 2 s on a path with an MTU of 1280", arguments: [false, true])
    func fits(sealed: Bool) throws {
        let time = try #require(spread(5, packetSize: nil, sealed: sealed))
        #expect(time <= 2_000)
    }

    @Test(
        "gossip: those of a node that sends packets of 1400 bytes are known within 5 s",
        arguments: [(2, false), (5, false), (5, true), (25, false)])
    func fetched(count: Int, sealed: Bool) throws {
        let time = try #require(spread(count, packetSize: 1400, sealed: sealed))
        #expect(time <= 5_000)
    }
}
