// SPDX-License-Identifier: MIT
// Turns the directories of all nodes into a stream of changes. A plain value.

import PikoCore

/// Derives the events of the event stream from repeated polls of all nodes.
///
/// An agent that moves to another node is briefly missing from all reports, and subscribers should not see that as an
/// outage. So a new agent is reported at once, but a missing agent or a changed endpoint state only after a grace
/// period. The feed remembers what it has published, and emits only the differences. After the first round, nodes
/// report only the agents that have changed, and the feed visits only these.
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

    /// The last report of each node, without its agents.
    private var reports: [String: NodeAgentsReport] = [:]
    /// What the nodes have reported, by the agent's id.
    private var parts: [String: [(node: String, agent: FleetAgent)]] = [:]
    private var known: [TenantAndAgentID: KnownAgent] = [:]
    private var missing: Set<TenantAndAgentID> = []
    /// The endpoint statuses that were last published to subscribers.
    package private(set) var statuses: [String: EndpointStatus] = [:]
    /// The endpoints whose state differs from `statuses`, and since when.
    private var pending: [String: Deadline] = [:]
    /// The endpoints that were published as online before gossip announced them.
    private var assumedOnline: Set<String> = []
    private var revision: UInt64?
    private let startedAt: WallTime

    package init(startedAt: WallTime = .epoch) { self.startedAt = startedAt.rounded(.down) }

    /// The stamp of each node's last report. The next poll sends it, so that the node omits unchanged agents.
    package var stamps: [String: String] { reports.filter { !$0.value.stamp.isEmpty }.mapValues(\.stamp) }
    package var silentNodes: [String] { reports.values.filter(\.isSilent).map(\.node).sorted() }
    package var agents: [FleetAgent] { Self.sorted(known.values.map(\.agent)) }

    /// - Parameter round: one report for each active node.
    package mutating func applyReports(
        _ round: [NodeAgentsReport], directory: EndpointDirectory, now: Deadline
    ) -> [Change] {
        if revision == nil { statuses = directory.statuses }
        var touched = directory.journal.changes(since: revision) ?? Set(statuses.keys).union(directory.entries.keys)
        revision = directory.journal.revision
        assumedOnline.subtract(touched)

        var changes: [Change] = []
        for agent in updateKnownAgents(updateParts(from: round), now: now) {
            assumedOnline.formUnion(agent.endpoints.filter { !directory.isServed($0) })
            touched.formUnion(agent.endpoints)
            // A node's report can list a new agent before gossip announces its endpoints, so treat these as online.
            let online = EndpointStatus(.online, since: agent.since)
            let states = recordPublishedStatuses(of: agent.endpoints) {
                directory.isServed($0) ? directory.status(of: $0) : online
            }
            changes.append(.agentConnected(agent, states))
        }
        for agent in expireMissingAgents(directory: directory, now: now) {
            changes.append(
                .agentDisconnected(agent, recordPublishedStatuses(of: agent.endpoints, status: directory.status(of:))))
        }

        return changes + takeDueEndpointChanges(among: touched.union(pending.keys), in: directory, now: now)
    }

    private mutating func recordPublishedStatuses(of endpoints: Set<String>, status: (String) -> EndpointStatus?)
        -> [String: EndpointStatus]
    {
        var states: [String: EndpointStatus] = [:]
        for endpoint in endpoints { states[endpoint] = status(endpoint) }
        statuses.merge(states) { _, new in new }
        return states
    }

    private mutating func takeDueEndpointChanges(
        among endpoints: Set<String>, in directory: EndpointDirectory, now: Deadline
    ) -> [Change] {
        var differing: [String] = []
        for endpoint in endpoints {
            let status = directory.status(of: endpoint)
            // A node that has just started learns of earlier outages over some seconds. They are no changes.
            let isOldOutage =
                statuses[endpoint] == nil && status?.state == .offline
                && directory.departures[endpoint]?.earliest ?? .distantFuture < startedAt
            if isOldOutage || status?.state == statuses[endpoint]?.state {
                statuses[endpoint] = status
            } else {
                differing.append(endpoint)
            }
        }

        pending = Dictionary(uniqueKeysWithValues: differing.map { ($0, pending[$0] ?? now) })
        assumedOnline.formIntersection(differing)

        let awaited = Set(missing.flatMap { known[$0]?.agent.endpoints ?? [] })
        var changes: [Change] = []
        for endpoint in differing.sorted() {
            let grace = assumedOnline.contains(endpoint) ? Self.failoverGrace : Self.grace
            guard now - (pending[endpoint] ?? now) >= grace else { continue }
            let status = directory.status(of: endpoint)
            if status?.state ?? .offline == .offline, awaited.contains(endpoint) { continue }
            statuses[endpoint] = status
            pending[endpoint] = nil
            if let status { changes.append(.endpointChanged(endpoint, status)) }
            if directory.wasListenerRemoved(endpoint) { changes.append(.endpointRemoved(endpoint)) }
        }
        return changes
    }

    /// Returns the agents that may have changed.
    private mutating func updateParts(from round: [NodeAgentsReport]) -> Set<TenantAndAgentID> {
        let gone = Set(reports.keys).subtracting(round.map(\.node)).map { NodeAgentsReport(node: $0, agents: []) }

        var affected: Set<TenantAndAgentID> = []
        for report in round + gone {
            guard let agents = report.agents else { continue }
            for id in report.changed ?? (reports[report.node] == nil ? [] : Set(parts.keys)) {
                for part in parts[id] ?? [] where part.node == report.node {
                    affected.insert(TenantAndAgentID(tenant: part.agent.tenant, id: id))
                }
                parts[id]?.removeAll { $0.node == report.node }
                if parts[id]?.isEmpty == true { parts[id] = nil }
            }
            for agent in agents {
                affected.insert(TenantAndAgentID(tenant: agent.tenant, id: agent.id))
                parts[agent.id, default: []].append((report.node, agent))
            }
        }

        let before = exchange(&reports, with: [:])
        for var report in round {
            report.agents = nil
            if report.isSilent { report.stamp = before[report.node]?.stamp ?? "" }
            reports[report.node] = report
        }
        return affected
    }

    /// Merges the parts of these agents into `known`, and marks absent ones as missing. Returns those that are new.
    private mutating func updateKnownAgents(_ keys: Set<TenantAndAgentID>, now: Deadline) -> [FleetAgent] {
        var connected: [FleetAgent] = []
        for key in keys {
            let own = (parts[key.id] ?? []).map(\.agent).filter { $0.tenant == key.tenant }
            if let agent = FleetTable.mergedByAgentID(own).first {
                missing.remove(key)
                if known.updateValue(KnownAgent(agent: agent), forKey: key) == nil { connected.append(agent) }
            } else if known[key] != nil, missing.insert(key).inserted {
                known[key]?.missingSince = now
            }
        }
        return Self.sorted(connected)
    }

    /// Returns the agents that have been missing for too long.
    private mutating func expireMissingAgents(directory: EndpointDirectory, now: Deadline) -> [FleetAgent] {
        assert(
            missing.allSatisfy { known[$0]?.missingSince != nil },
            "`updateKnownAgents` dates each missing agent")
        var disconnected: [FleetAgent] = []
        func namesAgents(_ node: String) -> Bool {
            node == directory.local.node || directory.peers.isActive(node) && directory.peers.hasReported(node)
        }

        for key in missing {
            guard var entry = known[key], let since = entry.missingSince else { continue }
            let lostNode = entry.agent.nodes.contains { reports[$0].map { $0.isSilent || $0.isLeaving } ?? true }
            entry.isFailingOver = entry.isFailingOver || lostNode

            // The event includes the states of the endpoints, so it waits until gossip has brought them.
            let fingerprint = AgentFingerprint(id: key.id)
            let isAnnounced = entry.agent.endpoints.contains {
                directory.announcesAgent(at: $0, on: namesAgents) { $0.id == fingerprint.id }
            }
            let isOver = now - since >= (entry.isFailingOver || isAnnounced ? Self.failoverGrace : Self.grace)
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
