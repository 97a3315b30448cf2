// SPDX-License-Identifier: MIT
// Turns the directories of all nodes into a stream of changes. A plain value.

import PikoCore

/// Derives the events of the event stream from repeated polls of all nodes.
///
/// An agent that moves to another node is briefly missing from all reports, and subscribers should not see that as an
/// outage. So a new agent is reported at once, but a missing agent or a changed endpoint state only after a grace
/// period. The feed remembers what it has published, and emits only the differences.
package struct ChangeFeed: Sendable {
    package enum Change: Equatable, Sendable {
        /// An agent has connected or disconnected. The dictionary has the statuses of its endpoints.
        case agentConnected(FleetAgent, [String: EndpointStatus])
        case agentDisconnected(FleetAgent, [String: EndpointStatus])
        /// A change of state that no agent event has included.
        case endpointChanged(String, EndpointStatus)
        case endpointRemoved(String)
    }

    /// The grace period before a missing agent or a changed state is published. The nodes report at different moments,
    /// so an agent that moves can be missing in one round.
    static let grace: TimeAmount = .milliseconds(1500)
    /// The grace period for an agent whose node has stopped or failed. It needs time to notice, and to dial another
    /// node.
    static let failoverGrace: TimeAmount = .seconds(15)

    private struct TenantAndAgentID: Hashable {
        let tenant: String
        let id: String
    }

    private struct KnownAgent {
        let agent: FleetAgent
        var missingSince: Deadline?
        var isFailingOver = false
    }

    private var reports: [String: NodeAgentsReport] = [:]
    private var known: [TenantAndAgentID: KnownAgent] = [:]
    private var missing: Set<TenantAndAgentID> = []
    /// The endpoint statuses that were last published to subscribers.
    package private(set) var statuses: [String: EndpointStatus] = [:]
    /// The endpoints whose state differs from `statuses`, and since when.
    private var pending: [String: Deadline] = [:]
    private var revision: UInt64?

    package init() {}

    /// The stamp of each node's last report. The next poll sends it, so that an unchanged node omits its agents.
    package var stamps: [String: String] { reports.filter { !$0.value.stamp.isEmpty }.mapValues(\.stamp) }
    package var silentNodes: [String] { reports.values.filter(\.isSilent).map(\.node).sorted() }
    package var agents: [FleetAgent] { Self.sorted(known.values.map(\.agent)) }

    /// - Parameter round: one report for each active node.
    package mutating func applyReports(
        _ round: [NodeAgentsReport], directory: EndpointDirectory, now: Deadline
    ) -> [Change] {
        if revision == nil { statuses = directory.statuses }
        let hasNews = round.contains { $0.agents != nil } || round.count != reports.count

        let before = reports
        reports = [:]
        for var report in round {
            report.agents = report.agents ?? before[report.node]?.agents
            reports[report.node] = report
        }

        var changes: [Change] = []
        for agent in hasNews ? updateKnownAgents(now: now) : [] {
            // A node's report can list a new agent before gossip announces its endpoints, so treat these as online.
            let online = EndpointStatus(.online, since: agent.since)
            let states = recordPublishedStatuses(of: agent.endpoints) {
                directory.isServed($0) ? directory.status(of: $0) : online
            }
            changes.append(.agentConnected(agent, states))
        }
        for agent in expireMissingAgents(now: now) {
            changes.append(
                .agentDisconnected(agent, recordPublishedStatuses(of: agent.endpoints, status: directory.status(of:))))
        }

        guard revision != directory.revision || !pending.isEmpty || !changes.isEmpty else { return [] }
        revision = directory.revision
        return changes + takeDueEndpointChanges(in: directory, now: now)
    }

    private mutating func recordPublishedStatuses(of endpoints: Set<String>, status: (String) -> EndpointStatus?)
        -> [String: EndpointStatus]
    {
        var states: [String: EndpointStatus] = [:]
        for endpoint in endpoints { states[endpoint] = status(endpoint) }
        statuses.merge(states) { _, new in new }
        return states
    }

    private mutating func takeDueEndpointChanges(in directory: EndpointDirectory, now: Deadline) -> [Change] {
        var differing = statuses.keys.filter { directory.status(of: $0) == nil }
        for (endpoint, entry) in directory.entries {
            guard let status = entry.status, status != statuses[endpoint] else { continue }
            if status.state == statuses[endpoint]?.state {
                statuses[endpoint] = status
            } else {
                differing.append(endpoint)
            }
        }

        pending = Dictionary(uniqueKeysWithValues: differing.map { ($0, pending[$0] ?? now) })

        let awaited = Set(missing.flatMap { known[$0]?.agent.endpoints ?? [] })
        var changes: [Change] = []
        for endpoint in differing.sorted() where now - (pending[endpoint] ?? now) >= Self.grace {
            let status = directory.status(of: endpoint)
            if status?.state ?? .offline == .offline, awaited.contains(endpoint) { continue }
            statuses[endpoint] = status
            pending[endpoint] = nil
            if let status { changes.append(.endpointChanged(endpoint, status)) }
            if directory.wasListenerRemoved(endpoint) { changes.append(.endpointRemoved(endpoint)) }
        }
        return changes
    }

    /// Merges the nodes' reports into `known`, and marks absent agents as missing. Returns the agents that are new.
    private mutating func updateKnownAgents(now: Deadline) -> [FleetAgent] {
        var connected: [FleetAgent] = []
        missing = Set(known.keys)
        for agent in FleetTable.mergedByTenant(reports.values.flatMap { $0.agents ?? [] }) {
            let key = TenantAndAgentID(tenant: agent.tenant, id: agent.id)
            missing.remove(key)
            if known.updateValue(KnownAgent(agent: agent), forKey: key) == nil { connected.append(agent) }
        }
        for key in missing where known[key]?.missingSince == nil { known[key]?.missingSince = now }
        return Self.sorted(connected)
    }

    /// Returns the agents that have been missing for too long.
    private mutating func expireMissingAgents(now: Deadline) -> [FleetAgent] {
        assert(
            missing.allSatisfy { known[$0]?.missingSince != nil },
            "`updateKnownAgents` dates each missing agent")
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
