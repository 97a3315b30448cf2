// SPDX-License-Identifier: MIT
// Which agents are connected to the cluster, from the reports of its nodes. An agent is one process with all its
// tunnels, and is disconnected once no node has had it for a while. A plain value.

import PikoCore

struct AgentPresence: Sendable {
    /// The nodes report at different moments, so an agent that moves can be missing in one round.
    static let grace: TimeAmount = .milliseconds(1500)
    /// For an agent whose node has stopped or failed. It needs time to notice that, and to dial another node.
    static let failoverGrace: TimeAmount = .seconds(15)

    private struct Key: Hashable {
        let tenant: String
        let id: String
    }

    private struct Known {
        let agent: FleetAgent
        var missingSince: Deadline?
        var isFailingOver = false
    }

    private var reports: [String: AgentReport] = [:]
    private var known: [Key: Known] = [:]
    private var missing: Set<Key> = []

    /// For the next poll.
    var stamps: [String: String] { reports.filter { !$0.value.stamp.isEmpty }.mapValues(\.stamp) }
    var silentNodes: [String] { reports.values.filter(\.isSilent).map(\.node).sorted() }
    var agents: [FleetAgent] { Self.sorted(known.values.map(\.agent)) }

    /// - Parameter round: one report for each active node.
    mutating func update(_ round: [AgentReport], now: Deadline) -> [ClusterEvent] {
        let hasNews = round.contains { $0.agents != nil } || round.count != reports.count
        let before = reports
        reports = [:]
        for var report in round {
            report.agents = report.agents ?? before[report.node]?.agents
            reports[report.node] = report
        }
        let connected = hasNews ? merge(now: now) : []
        return connected.map { .agentConnected($0) } + expire(now: now).map { .agentDisconnected($0) }
    }

    /// Returns the new agents.
    private mutating func merge(now: Deadline) -> [FleetAgent] {
        var connected: [FleetAgent] = []
        missing = Set(known.keys)
        for agent in Fleet.mergedByTenant(reports.values.flatMap { $0.agents ?? [] }) {
            let key = Key(tenant: agent.tenant, id: agent.id)
            missing.remove(key)
            if known.updateValue(Known(agent: agent), forKey: key) == nil { connected.append(agent) }
        }
        for key in missing where known[key]?.missingSince == nil { known[key]?.missingSince = now }
        return Self.sorted(connected)
    }

    /// Returns the agents that have been missing for too long.
    private mutating func expire(now: Deadline) -> [FleetAgent] {
        var disconnected: [FleetAgent] = []
        for key in missing {
            guard var entry = known[key], let since = entry.missingSince else { continue }
            let lostNode = entry.agent.nodes.contains { reports[$0].map { $0.isSilent || $0.isLeaving } ?? true }
            entry.isFailingOver = entry.isFailingOver || lostNode
            let isOver = now - since >= (entry.isFailingOver ? Self.failoverGrace : Self.grace)
            known[key] = isOver ? nil : entry
            guard isOver else { continue }
            missing.remove(key)
            disconnected.append(entry.agent)
        }
        return Self.sorted(disconnected)
    }

    private static func sorted(_ agents: [FleetAgent]) -> [FleetAgent] {
        agents.sorted { ($0.tenant, $0.id) < ($1.tenant, $1.id) }
    }
}
