// SPDX-License-Identifier: MIT
// Real gossip and directories on many nodes, in virtual time: their traffic, and their agreement after faults. Reports
// and the shared table are not simulated. scripts/simulate sets PIKO_SIMULATED_NODES=100.

import Foundation
import Testing

@testable import PikoCluster
@testable import PikoCore
@testable import PikoDirectory

/// Agent N serves the endpoint "eN", with tunnels to two nodes.
private final class SimulatedFleet {
    var cluster: SimulatedCluster
    private(set) var directories: [EndpointDirectory]
    /// The nodes of each agent; none if it is offline.
    private(set) var homes: [Int: [Int]] = [:]
    private(set) var publishedDepartures = 0
    /// Agents that left while a lost node still counted as serving them. All nodes may list the cause as unknown.
    var unattributed: Set<Int> = []
    private var changes: [(node: Int, change: ClusterChange)] = []

    init(nodes: Int) {
        cluster = SimulatedCluster(nodes, seed: 1, endpoints: 0)
        directories = cluster.nodes.map { EndpointDirectory(localID: $0.id) }
        cluster.onChange = { [unowned self] node, _, change in changes.append((node, change)) }
        cluster.startAll()
    }

    func connect(_ agent: Int) {
        let kept = homes[agent] ?? []
        let new = cluster.living.filter { !kept.contains($0) }.shuffled(using: &cluster.random).prefix(2 - kept.count)
        homes[agent] = kept + new
        for node in new {
            handle(.tunnelOpened(tunnel(agent), endpoint: "e\(agent)", agent: FleetAgent(id: "a\(agent)")), on: node)
            cluster.set(node, "e\(agent)", 1)
        }
    }

    func disconnect(_ agent: Int) {
        for node in homes.updateValue([], forKey: agent) ?? [] {
            handle(.tunnelChanged(tunnel(agent), endpoint: "e\(agent)", .closed(.broken)), on: node)
            cluster.set(node, "e\(agent)", 0)
        }
    }

    func kill(_ node: Int) {
        cluster.kill(node)
        cluster.nodes[node].truth = [:]
        changes.removeAll { $0.node == node }
        directories[node] = EndpointDirectory(localID: cluster.nodes[node].id)
        for agent in homes.keys.sorted() where homes[agent]?.contains(node) == true {
            homes[agent]?.removeAll { $0 == node }
            connect(agent)
        }
    }

    func run(seconds: Int) {
        for step in 1...seconds * 10 {
            cluster.run(100)
            for (node, change) in exchange(&changes, with: []) { apply(change, on: node) }
            if step % 10 == 0 { for node in cluster.living { handle(.tick, on: node) } }
        }
    }

    /// Returns the directories that are still wrong after that time.
    func settle(within seconds: Int) -> [String] {
        for _ in 0..<seconds where !mistakes.isEmpty { run(seconds: 1) }
        return Array(mistakes.prefix(5))
    }

    /// What an average node sends in a second.
    func traffic(during work: () -> Void) -> (messages: UInt64, bytes: UInt64) {
        let before = (time: cluster.now, messages: messages, bytes: bytes)
        work()
        let divisor = (cluster.now - before.time) / 1000 * UInt64(cluster.living.count)
        return ((messages - before.messages) / divisor, (bytes - before.bytes) / divisor)
    }

    private var counters: [GossipCounters] { cluster.nodes.compactMap { $0.gossip?.counters } }
    private var messages: UInt64 { counters.reduce(cluster.packetCount) { $0 + 2 * $1.connectionsOutbound } }
    private var bytes: UInt64 { counters.reduce(0) { $0 + $1.packetBytesOutbound + $1.streamBytesOutbound } }

    private var mistakes: [String] {
        guard SimulatedCluster.isConverged(cluster) else { return ["the routes differ"] }
        let living = cluster.living
        return homes.flatMap { agent, nodes in
            let first = directories[living[0]].outage(of: "e\(agent)")
            let id: String? = unattributed.contains(agent) ? first?.agent?.id : "a\(agent)"
            return living.compactMap { node -> String? in
                let state = directories[node].status(of: "e\(agent)")?.state
                let outage = directories[node].outage(of: "e\(agent)")
                let knowsDeparture = state == .offline && outage?.agent?.id == id && outage?.time == first?.time
                if nodes.isEmpty ? knowsDeparture : state == .online { return nil }
                return "node \(node), agent \(agent): \(String(describing: state)), \(String(describing: outage))"
            }
        }
    }

    private func tunnel(_ agent: Int) -> TunnelID { TunnelID(loop: 0, session: UInt64(agent)) }

    private func handle(_ event: EndpointDirectory.Event, on node: Int) {
        let now = WallTime(unixSeconds: 1_700_000_000.0) + .milliseconds(cluster.now)
        for case .publish(let endpoint, let departure) in directories[node].handle(event, now: now) {
            if departure != nil { publishedDepartures += 1 }
            cluster.hand(node, .departure(endpoint: endpoint, departure))
        }
    }

    private func apply(_ change: ClusterChange, on node: Int) {
        switch change {
        case .endpoint(let id, let name, let count): handle(.tunnels(node: id, endpoint: name, count: count), on: node)
        case .departure(let id, let name, let text): handle(.departure(node: id, endpoint: name, text), on: node)
        case .removed(let id): handle(.nodeRemoved(id), on: node)
        case .status, .adminAddress:
            let known = cluster.nodes[node].view.nodes
            handle(.members(known.map { .init(id: $0.id, status: $0.status, address: $0.proxyAddress) }), on: node)
        default: break
        }
    }
}

@Suite struct LargeClusterTests {
    private let size = ProcessInfo.processInfo.environment["PIKO_SIMULATED_NODES"].flatMap { Int($0) } ?? 8

    private func makeFleet() throws -> SimulatedFleet {
        let fleet = SimulatedFleet(nodes: size)
        for agent in 0..<3 * size { fleet.connect(agent) }
        try #require(fleet.settle(within: 20) == [])
        fleet.run(seconds: 5)
        return fleet
    }

    @Test("only the nodes of an agent publish its departure, and offline agents cause no traffic")
    func traffic() throws {
        let fleet = try makeFleet()
        let idle = fleet.traffic { fleet.run(seconds: 5) }
        for agent in 0..<size { fleet.disconnect(agent) }
        try #require(fleet.settle(within: 10) == [])
        let offline = fleet.traffic { fleet.run(seconds: 5) }
        let churn = fleet.traffic {
            for agent in 0..<8 {
                fleet.connect(agent)
                fleet.disconnect(size + agent)
                fleet.run(seconds: 1)
            }
        }
        print("one of \(size) nodes sends each second: idle \(idle), offline \(offline), churn \(churn)")

        // Ten full exchanges of four packets, and a short one of two with each peer.
        #expect(idle.messages <= 45 + 2 * size && idle.bytes <= 26_000 + 250 * size)
        #expect(offline.messages <= idle.messages * 11 / 10 && offline.bytes <= idle.bytes * 11 / 10)
        #expect(churn.messages <= idle.messages * 11 / 10 && churn.bytes <= idle.bytes * 5 / 4)
        #expect(fleet.settle(within: 10) == [])
        #expect(fleet.publishedDepartures <= 2 * (size + 8))
    }

    @Test("all directories agree after packet loss, crashes, a partition and restarts")
    func faults() throws {
        let fleet = try makeFleet()
        fleet.cluster.network = .init(loss: 0.05, repeats: 0.05, delay: 1...50)
        let witnesses = try #require(fleet.homes[0])
        for agent in 0..<size { fleet.disconnect(agent) }
        try #require(fleet.settle(within: 10) == [])

        for node in witnesses { fleet.kill(node) }
        for node in 0..<size { fleet.cluster.nodes[node].group = node % 3 == 0 ? 1 : 0 }
        for agent in 1..<size / 2 {
            fleet.connect(agent)
            fleet.disconnect(size + agent)
            fleet.unattributed.insert(size + agent)
        }
        fleet.run(seconds: 25)
        for node in 0..<size { fleet.cluster.nodes[node].group = 0 }
        try #require(fleet.settle(within: 30) == [])

        for node in witnesses { fleet.cluster.start(node) }
        #expect(fleet.settle(within: 30) == [])
    }
}
