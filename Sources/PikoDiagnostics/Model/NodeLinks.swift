// SPDX-License-Identifier: MIT
// Which other nodes this one does not reach: from what gossip says, and from connections that it opens to their ports.
// One failure may be a restart, so a port counts after the second. A plain value.

import PikoCluster
import PikoCore

/// The links from one node to the others.
struct NodeLinks: Sendable {
    /// Time for which a lost node is remembered. Then it was probably removed for good.
    static let memory: TimeAmount = .days(1)
    /// Time for which a node publishes the dismissal of a node that it does not know, so that its peers adopt it.
    private static let relayTime: TimeAmount = .minutes(1)

    private struct Port: Hashable {
        let node: String
        let name: String
    }

    private struct Failure {
        let since: WallTime
        var count = 0
        var reason = ""
        var advice = ""
    }

    private struct Lost {
        let since: WallTime
        let address: String
        /// The first sign of its failure, which may come before gossip marks it unreachable.
        let failedAt: WallTime
        /// Another node has had its address since.
        var isSuperseded = false
        var isDismissed = false
        var isReplaced = false
    }

    private var failures: [Port: Failure] = [:]
    private var lost: [String: Lost] = [:]
    private var silent: [String: WallTime] = [:]
    private var firstSeen: [String: WallTime] = [:]
    private var relayed: [String: WallTime] = [:]

    init() {}

    /// Takes what gossip says about all other nodes.
    /// - Parameters:
    ///   - silent: the active nodes that answer over TCP only.
    ///   - ownAddress: that of this node's proxy port.
    mutating func update(_ nodes: [ClusterNode], silent: [String], ownAddress: String = "", now: WallTime) {
        let known = Dictionary(nodes.map { ($0.id, $0) }) { first, _ in first }
        let active = nodes.filter { $0.status == .active }
        for node in nodes where node.status == .unreachable && lost[node.id] == nil {
            let failedAt = failures[Port(node: node.id, name: "proxy")]?.since ?? now
            lost[node.id] = Lost(since: now, address: node.proxyAddress, failedAt: failedAt)
        }
        // A node that was started again may have another name. It may be this one.
        let addresses = Set(active.map(\.proxyAddress) + [ownAddress])
        for (id, node) in lost where addresses.contains(node.address) { lost[id]?.isSuperseded = true }
        lost = lost.filter { id, node in
            guard let status = known[id]?.status else { return !node.isSuperseded && now - node.since < Self.memory }
            return status == .unreachable
        }
        let names = Set(active.map(\.id))
        for id in known.keys where firstSeen[id] == nil { firstSeen[id] = now }
        firstSeen = firstSeen.filter { known[$0.key] != nil || lost[$0.key] != nil }
        findReplacements(among: names)
        relayed = relayed.filter { !names.contains($0.key) && now.distance(to: $0.value) < Self.relayTime }
        failures = failures.filter { names.contains($0.key.node) }
        self.silent = Dictionary(silent.map { ($0, self.silent[$0] ?? now) }) { first, _ in first }
    }

    /// A container may come back with another id and another address. Each new node replaces one lost node.
    private mutating func findReplacements(among active: Set<String>) {
        var arrivals = active.compactMap { firstSeen[$0] }.sorted()
        for (id, node) in lost.sorted(by: { ($0.value.since, $0.key) < ($1.value.since, $1.key) }) {
            let index = node.isSuperseded ? nil : arrivals.firstIndex { $0 > node.failedAt }
            if let index { arrivals.remove(at: index) }
            lost[id]?.isReplaced = index != nil
        }
    }

    /// An unreachable node was removed for good. If it returns and fails again, that is a new problem.
    /// This node may have joined after the failure.
    mutating func dismiss(_ id: String, now: WallTime) {
        if lost[id] == nil { relayed[id] = now } else { adoptDismissal(of: id) }
    }

    mutating func adoptDismissal(of id: String) { lost[id]?.isDismissed = true }

    var dismissed: [String] { Set(lost.filter(\.value.isDismissed).keys).union(relayed.keys).sorted() }

    /// Takes the result of a connection to a port.
    /// - Parameter failure: nil if the port answered.
    mutating func tried(
        _ port: String, of node: String, _ failure: (reason: String, advice: String)?, now: WallTime
    ) {
        let key = Port(node: node, name: port)
        guard let failure else {
            failures[key] = nil
            return
        }
        var sum = failures[key] ?? Failure(since: now)
        sum.count += 1
        (sum.reason, sum.advice) = failure
        failures[key] = sum
    }

    /// The links that are problems.
    var broken: [NodeFacts.Link] {
        let ports = failures.filter { $0.value.count > 1 }.map { port, failure in
            NodeFacts.Link(
                to: port.node, port: port.name, reason: failure.reason, advice: failure.advice, since: failure.since)
        }
        let nodes = lost.filter { !$0.value.isDismissed && !$0.value.isSuperseded }.map { id, node in
            var link = NodeFacts.Link(to: id, port: "gossip", since: node.since)
            link.isReplaced = node.isReplaced ? true : nil
            return link
        }
        let all = ports + nodes + silent.map { NodeFacts.Link(to: $0.key, port: "udp", since: $0.value) }
        return all.sorted { ($0.node, $0.port) < ($1.node, $1.port) }
    }
}
