// SPDX-License-Identifier: MIT
// Detects that most agents have lost their connection at once, which points to the servers' side. Pure.

import PikoCore

package struct MassOutage: Equatable, Sendable {
    static let minCount = 3
    private static let window: TimeAmount = .minutes(1)

    /// How many owners (or agents, if `countsOwners` is false) were lost, and how many were connected before.
    package let lost: Int
    package let total: Int
    package let countsOwners: Bool
    package let endpoints: Set<String>
    fileprivate let since: WallTime

    fileprivate struct DepartureGroup {
        var time = WallTime.epoch
        var endpoints: [String] = []
        var address = ""
        var wasStopped = true

        mutating func add(_ departure: AgentDeparture, of endpoint: String) {
            time = max(time, departure.time)
            endpoints.append(endpoint)
            address = departure.agent?.address ?? address
            wasStopped = wasStopped && departure.cause == .stopped
        }
    }

    /// Finds the first minute in which more than half of the owners or agents that were connected at its start were
    /// lost.
    fileprivate init?(_ all: [DepartureGroup], remaining: Int, countsOwners: Bool) {
        let losses = all.filter { !$0.wasStopped }.sorted { $0.time < $1.time }
        var stops = all.filter(\.wasStopped).map(\.time).sorted()[...]
        var end = 0
        var nextStart = 0

        for (start, first) in losses.enumerated() where start >= nextStart {
            while end < losses.count, losses[end].time - first.time <= Self.window { end += 1 }
            stops = stops.drop { $0 < first.time }
            let total = remaining + stops.count + losses.count - start
            guard end - start >= Self.minCount, (end - start) * 2 > total else { continue }

            // If the lost agents have only one or two IP addresses, their own network has probably failed, not the
            // servers.
            guard countsOwners || Set(losses[start..<end].map(\.address)).count >= Self.minCount else {
                nextStart = end
                continue
            }

            self.lost = end - start
            self.total = total
            self.since = first.time
            self.countsOwners = countsOwners
            self.endpoints = Set(losses[start..<end].flatMap(\.endpoints))
            return
        }
        return nil
    }
}

extension EndpointDirectory {
    /// Whether agents must be counted to detect an outage, because there are too few owners.
    var mayHaveLostMostAgents: Bool {
        servedCounts.count < MassOutage.minCount && departures.count > local.servingCounts.count
    }

    /// While these are unchanged, so is the result of `detectMassOutage`.
    package func massOutageInputs(now: WallTime) -> [UInt64] {
        [journal.revision, peers.isPartitioned(at: now) ? 1 : 0, UInt64(mayHaveLostMostAgents ? connectedAgents : 0)]
    }

    package func detectMassOutage(now: WallTime) -> MassOutage? {
        let isPartitioned = peers.isPartitioned(at: now)
        var owners: [FairShareOwner: MassOutage.DepartureGroup] = [:]
        var agents: [String: MassOutage.DepartureGroup] = [:]

        for (endpoint, last) in outages where !last.cause.isFinal && !(isPartitioned && last.cause == .unknown) {
            let owner = owner(of: endpoint)
            if servedCounts[owner] == nil { owners[owner, default: .init()].add(last, of: endpoint) }
            if let id = last.agent?.id { agents[id, default: .init()].add(last, of: endpoint) }
        }

        if let outage = MassOutage(Array(owners.values), remaining: servedCounts.count, countsOwners: true) {
            return outage
        }
        guard servedCounts.count < MassOutage.minCount,
            let outage = MassOutage(Array(agents.values), remaining: connectedAgents, countsOwners: false)
        else { return nil }

        let lostOwners = owners.values.count { $0.time >= outage.since }
        return servedCounts.count + lostOwners < MassOutage.minCount ? outage : nil
    }

    /// An upper bound for the number of connected agents in the cluster. Peers name only some of their agents, so an
    /// unnamed agent with tunnels to two nodes is counted twice.
    private var connectedAgents: Int {
        let endpoints = servedCounts.values.reduce(0, +)
        guard mayHaveLostMostAgents else { return endpoints }
        var ids = Set(local.servingCounts.keys)
        var unnamed = 0
        for (node, last) in peers.reports where peers.isActive(node) {
            guard let named = last.report.agents, let count = last.report.agentCount else { return endpoints }
            ids.formUnion(named)
            unnamed += max(Int(count) - named.count, 0)
        }
        return min(ids.count + unnamed, endpoints)
    }
}
