// SPDX-License-Identifier: MIT
// A node with more keys than a join carries: its peers still get them, but once. Virtual time, seeded; no sockets.

import TestSupport
import Testing

@testable import PikoCluster
@testable import PikoCore

@Suite(.blocking) struct GossipLargeStateTests {
    private static let endpoints = 400

    private func cluster(_ network: SimulatedCluster.Network) -> SimulatedCluster {
        var cluster = SimulatedCluster(3, seed: 8, network: network)
        for index in 0..<Self.endpoints { cluster.nodes[0].truth["service-\(index)"] = 1 }
        cluster.startAll()
        #expect(cluster.run(until: 20_000, SimulatedCluster.isConverged) != nil)
        cluster.run(2_000)
        return cluster
    }

    private func sent(_ cluster: SimulatedCluster) -> UInt64 {
        cluster.nodes[0].gossip?.counters.deltaEntriesOutbound ?? 0
    }

    @Test("gossip: a peer that pauses does not get the whole state again")
    func pauses() {
        var cluster = cluster(.init())
        let before = sent(cluster)
        for _ in 0..<5 {
            cluster.freeze(1)
            cluster.run(1_600)
            cluster.thaw(1)
            cluster.run(2_000)
        }
        #expect(sent(cluster) - before < 20)
    }

    @Test("gossip: without UDP, changes spread without the whole state, and a restarted peer gets all of it")
    func withoutUDP() {
        var cluster = cluster(.init(loss: 1))
        let before = sent(cluster)
        for round in 0..<10 {
            cluster.set(0, "new-\(round)", 1)
            #expect(cluster.run(until: 5_000, SimulatedCluster.isConverged) != nil)
            cluster.run(1_000)
        }
        #expect(sent(cluster) - before < 100)
        cluster.kill(1)
        cluster.start(1)
        #expect(cluster.run(until: 10_000, SimulatedCluster.isConverged) != nil)
    }

    @Test("gossip: endpoints that leave in a burst cost the same traffic, however many they are")
    func departure() {
        var cluster = SimulatedCluster(3, seed: 8, network: .init())
        for index in 0..<4_000 { cluster.nodes[0].truth["service-\(index)"] = 1 }
        cluster.startAll()
        cluster.run(5_000)
        #expect(SimulatedCluster.isConverged(cluster))
        let before = sent(cluster)
        for index in 0..<3_995 {
            cluster.set(0, "service-\(index)", 0)
            if index % 100 == 99 { cluster.run(10) }
        }
        cluster.set(0, "service-3000", 1)
        #expect(cluster.run(until: 2_000, SimulatedCluster.isConverged) != nil)
        #expect(sent(cluster) - before < 500)
    }
}
