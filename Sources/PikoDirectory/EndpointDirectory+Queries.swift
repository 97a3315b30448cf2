// SPDX-License-Identifier: MIT
// The queries of the directory that routing, lists, metrics and problems use. Pure.

import PikoCore

extension EndpointDirectory {
    /// nil if the endpoint is unknown, withdrawn, or has been offline for longer than `memory`.
    package func status(of endpoint: String) -> EndpointStatus? { entries[endpoint]?.status }

    /// The status of each endpoint. This iterates over all endpoints, so call it on a copy of the directory.
    package var statuses: [String: EndpointStatus] { entries.compactMapValues(\.status) }

    /// The statuses of these endpoints. Those without a status are omitted.
    package func statuses(of endpoints: Set<String>) -> [String: EndpointStatus] {
        endpoints.reduce(into: [:]) { all, endpoint in all[endpoint] = status(of: endpoint) }
    }

    package func endpoints(of owner: FairShareOwner) -> Set<String> { owned[owner] ?? [] }

    /// The number of an owner's tunnels on each active node.
    package func tunnelCountsByNode(of owner: FairShareOwner) -> [String: Int] {
        var counts: [String: Int] = [:]
        for endpoint in endpoints(of: owner) {
            for holding in entries[endpoint]?.announcements ?? [] where peers.isActive(holding.node) {
                counts[holding.node, default: 0] += holding.tunnels
            }
        }
        return counts
    }

    package func isServed(_ endpoint: String) -> Bool { entries[endpoint]?.isServed ?? false }

    package func wasListenerRemoved(_ endpoint: String) -> Bool {
        departures[endpoint]?.cause == .withdrawn && !isServed(endpoint)
    }

    package func contains(_ endpoint: String) -> Bool { entries[endpoint] != nil }
    package var endpointCount: Int { entries.count }
    package func owner(of endpoint: String) -> FairShareOwner { entries[endpoint]?.owner ?? .unknown }

    /// The last departure of each endpoint that is not served.
    package var outages: [String: AgentDeparture] { departures.filter { !isServed($0.key) } }
    package func outage(of endpoint: String) -> AgentDeparture? { isServed(endpoint) ? nil : departures[endpoint] }

    /// The endpoints that may be in another state than online, and about their number.
    package var faultyEndpoints: Set<String> { impaired.union(departures.keys) }
    package var faultCount: Int { impaired.count + departures.count }

    /// What this node announces about the endpoint.
    package func localGossipAttributes(of endpoint: String) -> Set<EndpointGossipAttribute> {
        var marks = local.gossipAttributes(of: endpoint)
        if let last = departures[endpoint], last.isLocal, last.cause == .withdrawn, !local.serves(endpoint) {
            marks.insert(.withdrawn(unixSeconds: last.time.wholeUnixSeconds))
        }
        return marks
    }

    /// For how much longer a request should wait for an agent, which may only be restarting.
    package func reconnectWindow(of endpoint: String, timeout: TimeAmount, now: WallTime) -> TimeAmount {
        guard let entry = entries[endpoint] else { return restartedAt + timeout - now }
        // The caller has found no tunnel. So if the endpoint still counts as served, its agent has left just now.
        if entry.isServed { return timeout }
        // A tunnel can close before the directory has counted it.
        let closedAt = departures[endpoint].flatMap { $0.isLocal ? $0.time : nil } ?? .epoch
        let drainedAt = entry.changedAt + drainTime(of: endpoint, since: .epoch, now: now)
        return max(drainedAt, restartedAt, closedAt) + timeout - now
    }

    /// Whether a standby that returns now may have shared its outage with the primary. That is not so if the standby
    /// had taken over before. After a restart of all nodes, none can know.
    package func expectsPrimary(of endpoint: String, now: WallTime) -> Bool {
        guard let entry = entries[endpoint], let lost = entry.primaryLostAt else { return true }
        // This node has joined after the takeover, as in a rolling upgrade. A standby's marks can follow its tunnels.
        if entry.isServed, lost - entry.firstSeen < .seconds(1) { return false }
        return (entry.isServed ? now : entry.changedAt) - lost < Self.gossipDelay
    }

    /// For how long since `start` the last agent of an offline endpoint was still connected, to finish its work. Its
    /// supervisor starts the next process only afterwards, so this time does not count against the queue timeout.
    package func drainTime(of endpoint: String, since start: WallTime, now: WallTime) -> TimeAmount {
        guard let entry = entries[endpoint], !entry.isServed, !wasListenerRemoved(endpoint) else { return .zero }

        let isConnected = entry.announcements.contains { announcement in
            peers.isActive(announcement.node)
                && announcement.marks.contains { if case .process = $0 { true } else { false } }
        }
        let end = min(isConnected ? now : entry.agentLosses.last, entry.changedAt + Self.maxDrainTime)
        return end - max(start, entry.changedAt)
    }

    /// Whether the agent of an interrupted TCP session has exited. During a partition only proof of the exit counts,
    /// because the agent may be connected to an unreachable node.
    package func hasExited(_ listener: ClusterListenerID, uptime: Deadline, now: WallTime) -> Bool {
        search.exitTracker.hasExited(listener)
            || (search.isPresumedExited(listener, now: uptime) || search.replacements.isReplaced(listener))
                && !peers.isPartitioned(at: now)
    }

    /// - Parameter hasCluster: false while this node may not know all of its peers.
    package mutating func pollReplacements(hasCluster: Bool, uptime: Deadline, now: WallTime)
        -> AgentReplacementTracker.Actions
    {
        let isComplete: Bool = hasCluster && !peers.isPartitioned(at: now)
        var tracker: AgentReplacementTracker = exchange(&search.replacements, with: AgentReplacementTracker())
        defer { search.replacements = tracker }

        return tracker.poll(now: uptime, wallTime: now) { agent in
            let endpoint: String = agent.listener.endpoint
            let isAnnounced = locations[agent.process].contains { $0.endpoint == endpoint && peers.isActive($0.node) }
            if isAnnounced { return .connected }
            let hasUnnamedAgents: Bool = announcesAgent(at: endpoint, on: peers.isActive) { _ in false }
            return isComplete && !hasUnnamedAgents ? .absent : .unknown
        }
    }
}
