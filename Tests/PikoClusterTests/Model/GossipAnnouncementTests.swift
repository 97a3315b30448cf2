// SPDX-License-Identifier: MIT
// Announcements of new routes, in virtual time. A round takes a second here, so only announcements are quick.

import TestSupport
import Testing

@testable import PikoCluster
@testable import PikoCore

@Suite struct GossipAnnouncementTests {
    private func makeCluster(network: SimulatedCluster.Network = .init(delay: 1...1)) -> SimulatedCluster {
        var cluster = SimulatedCluster(5, seed: 1, network: network, interval: 1_000)
        cluster.startAll()
        cluster.hand(0, .announce)
        #expect(cluster.run(until: 60_000, SimulatedCluster.isConverged) != nil)
        cluster.run(30_000)
        return cluster
    }

    private func connect(_ endpoint: String, to cluster: inout SimulatedCluster) {
        cluster.set(0, endpoint, 1)
        cluster.hand(0, .announce)
    }

    @Test func eachOfManyAgentsInARowReachesAllPeersWithinThreeTrips() {
        var cluster = makeCluster()
        for number in 0..<200 {
            connect("web\(number)", to: &cluster)
            cluster.run(3)
            #expect(SimulatedCluster.isConverged(cluster), "agent \(number)")
            cluster.run(9)
        }
    }

    @Test(arguments: 0..<12) func aRouteBehindAPartOfAReportNeedsNoRound(earlierKeys: Int) {
        var cluster = makeCluster()
        for number in 0..<earlierKeys { cluster.hand(0, .departure(endpoint: "old\(number)", "exited")) }
        cluster.hand(0, .facts(GossipFragments.split(String(repeating: "x", count: 1_200), stamp: 1_800_000_000_000)))
        connect("web", to: &cluster)
        cluster.run(10)
        #expect(SimulatedCluster.isConverged(cluster))
    }

    @Test func aNewRouteDoesNotWaitBehindACompaction() {
        var cluster = makeCluster()
        for number in 0..<80 { cluster.hand(0, .departure(endpoint: "old\(number)", "exited")) }
        cluster.run(30_000)
        for number in 0..<150 {
            connect("web\(number)", to: &cluster)
            cluster.run(5)
            #expect(SimulatedCluster.isConverged(cluster), "agent \(number)")
            cluster.set(0, "web\(number)", 0)
            cluster.hand(0, .announce)
            cluster.run(40)
        }
    }

    @Test func aStormIsLeftToOrdinaryGossipAndAnnouncementsResumeAfterIt() {
        var cluster = makeCluster()
        var quiet = cluster
        let before = cluster.packetCount
        for number in 0..<2_000 {
            connect("storm\(number)", to: &cluster)
            cluster.run(1)
            quiet.set(0, "storm\(number)", 1)
            quiet.run(1)
        }
        // The first 200 agents are announced, with at most three packets for each of the four peers.
        #expect(cluster.packetCount - before <= quiet.packetCount - before + 200 * 12)

        #expect(cluster.run(until: 60_000, SimulatedCluster.isConverged) != nil)
        cluster.run(1_100)
        connect("late", to: &cluster)
        cluster.run(3)
        #expect(SimulatedCluster.isConverged(cluster))
    }

    @Test func aDepartureIsNotAnnounced() {
        var cluster = makeCluster()
        let before = cluster.packetCount
        cluster.set(0, "e0-0", 0)
        cluster.hand(0, .announce)
        #expect(cluster.packetCount == before)
    }

    @Test func dialsToDeadSeedsDoNotDelayTheJoinOfOneThatHasSpoken() {
        let now = Deadline(uptime: .seconds(1))
        let peer = GossipPeer(id: "peer", address: "10.0.0.9:8003")
        let own = GossipPeer(id: "own", address: "10.0.0.8:8003")
        let settings = GossipSettings(peer: own, proxyAddress: "own:8000", adminAddress: "own:8002")
        var gossip = Gossip(settings, random: SeededRandomGenerator(seed: 1), now: now)
        let dead = (1...3).map { "10.0.0.\($0):8003" }
        _ = gossip.handle(.seeds(dead), now: now)
        _ = gossip.handle(.message(.delta(from: peer, []), from: peer.address), now: now)

        let directives = gossip.handle(.seeds(dead + [peer.address]), now: now)
        #expect(directives.contains { if case .join(_, peer.address) = $0 { true } else { false } })
    }

    @Test(arguments: 1...5 as ClosedRange<UInt64>) func lossAndRestartsLeaveNoGap(seed: UInt64) {
        var cluster = SimulatedCluster(4, seed: seed, network: .init(loss: 0.2, repeats: 0.1, delay: 1...40))
        cluster.startAll()
        for number in 0..<150 {
            connect("web\(number)", to: &cluster)
            if number % 50 == 20 { cluster.kill(2) }
            if number % 50 == 22 { cluster.start(2) }
            cluster.run(20)
        }
        #expect(cluster.run(until: 20_000, SimulatedCluster.isConverged) != nil, "\(cluster.disagreements)")
    }
}
