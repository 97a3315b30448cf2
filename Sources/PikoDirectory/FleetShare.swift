// SPDX-License-Identifier: MIT
// One node's share of a page of `/status/fleet`. Pure.

import PikoCore

/// What a node contributes to a page of agents.
///
/// An agent has tunnels to several nodes, and gossip tells each of them about the others (`AgentLocations`). The node
/// with the lowest id counts the agent, so the counts of all shares add up. Every node of an agent sorts it to the same
/// place, so if the agent is on the cluster's page, it is among the `candidates` of each, and its row is complete. The
/// answering node filters and counts only the agents to which these rules do not apply.
package struct FleetShare: Sendable {
    package var counts: FleetCounts = FleetCounts()
    /// The node's first agents after the cursor: one more than the limit, which shows whether a next page exists.
    package var candidates: [FleetAgent] = []
    /// Offline agents that the shared table lacks, and agents whose listeners have tokens with different names.
    package var uncounted: [FleetAgent] = []
    /// The endpoint and name of agents that have just connected, if gossip has not told the answering node yet.
    package var arrivals: [String] = []

    package var json: JSONValue {
        .object([
            ("counts", counts.json), ("candidates", .list(candidates.map(\.json))),
            ("uncounted", .list(uncounted.map(\.json))), ("arrivals", .list(arrivals.map(JSONValue.text))),
        ])
    }
}

extension FleetShare {
    package init?(_ json: JSONValue) {
        guard let counts = json["counts"].flatMap({ FleetCounts($0) }) else { return nil }
        self.counts = counts
        arrivals = json["arrivals"]?.elements?.compactMap(\.string) ?? []
        candidates = json["candidates"]?.elements?.compactMap { FleetAgent($0) } ?? []
        uncounted = json["uncounted"]?.elements?.compactMap { FleetAgent($0) } ?? []
    }
}

extension EndpointDirectory {
    /// Filters, counts, sorts and limits this node's connected agents. The result has no traffic or round trips.
    /// - Parameters:
    ///   - version: the release of the answering node. Agents with a lower one are outdated.
    ///   - contributors: the nodes that contribute a share.
    package func makeFleetShare(for query: FleetQuery, serverVersion version: String, contributors: Set<String>)
        -> FleetShare
    {
        assert(query.isDivisible)
        let limit = query.list.limit ?? 0
        let states = statesOfImpairedAgents
        let localID = local.node

        var share = FleetShare()
        var versions = VersionRanks(serverVersion: version)
        var selected: [(cursor: String, id: String)] = []
        for (id, summary) in local.summaries {
            var isCounter = true
            var hasOneName = true
            for place in locations[summary.fingerprint] {
                if place.node < localID, contributors.contains(place.node) { isCounter = false }
                if place.name != summary.fingerprint.name, contributors.contains(place.node) { hasOneName = false }
            }
            guard hasOneName else {
                share.uncounted += local.connected(id: id)
                continue
            }
            guard isCounter || limit > 0 else { continue }
            if query.list.hasSearchTerm, !query.finds(wholeAgent(id: id, on: contributors)) { continue }

            let state = states[summary.fingerprint.id] ?? .online
            let (rank, isOutdated) = versions.lookUp(summary.version)
            let isSelected = query.selects(state: state, isOutdated: isOutdated)
            if isCounter { share.counts.record(state, isOutdated: isOutdated, isSelected: isSelected) }
            guard isSelected, limit > 0 else { continue }

            let cached = query.isSortedByName ? summary.cursor : nil
            let cursor = cached ?? query.cursor(of: wholeAgent(id: id, on: contributors), rank: rank)
            if query.list.after.map({ query.precedes($0, cursor) }) ?? true { selected.append((cursor, id)) }
        }

        let first = selected.smallest(limit + 1) { query.precedes($0.cursor, $1.cursor) }
        // With only its local endpoints, a candidate could sort to another place at the answering node.
        share.candidates = first.map { wholeAgent(id: $0.id, on: contributors) }
        return share
    }

    /// A local agent with its endpoints on all of these nodes.
    private func wholeAgent(id: String, on nodes: Set<String>) -> FleetAgent {
        var agent = local.connected(id: id).first ?? FleetAgent(id: id)
        for place in locations[AgentFingerprint(id: id)] where nodes.contains(place.node) {
            agent.endpoints.insert(place.endpoint)
        }
        return agent
    }

    /// The worst state of each agent's endpoints, by `AgentFingerprint.id`.
    private var statesOfImpairedAgents: [UInt64: EndpointState] {
        var states: [UInt64: EndpointState] = [:]
        for endpoint in impaired {
            guard let entry = entries[endpoint], let state = entry.status?.state else { continue }
            for announcement in entry.announcements where peers.isActive(announcement.node) {
                for case .process(let agent) in announcement.marks {
                    states[agent.id] = max(states[agent.id] ?? state, state)
                }
            }
        }
        return states
    }
}
