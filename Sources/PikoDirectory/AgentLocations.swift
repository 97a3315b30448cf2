// SPDX-License-Identifier: MIT
// On which nodes each agent is connected, according to gossip. Plain values.

import PikoCore

struct AgentLocations: Sendable {
    struct Place: Hashable, Sendable {
        let node: String
        let endpoint: String
        /// `AgentFingerprint.name`. Each listener can have its own token.
        let name: UInt32
    }

    private var places: [UInt64: Set<Place>] = [:]

    subscript(agent: AgentFingerprint) -> Set<Place> { places[agent.id] ?? [] }

    mutating func update(_ agent: AgentFingerprint, at endpoint: String, on node: String, isConnected: Bool) {
        let place = Place(node: node, endpoint: endpoint, name: agent.name)
        if isConnected { places[agent.id, default: []].insert(place) } else { places.remove(place, from: agent.id) }
    }
}

extension EndpointDirectory {
    /// Whether an active node announces an agent with this name for the endpoint.
    package func hasAgent(named agent: AgentFingerprint, at endpoint: String) -> Bool {
        announcesAgent(at: endpoint, on: peers.isActive) { $0.name == agent.name }
    }

    /// Whether the agent is connected, or a successor with its name serves one of its endpoints.
    /// - Parameter nodes: nil for all active nodes.
    package func isConnected(_ part: FleetAgent, to nodes: [String]? = nil) -> Bool {
        func isSelected(_ node: String) -> Bool { nodes?.contains(node) ?? peers.isActive(node) }

        let agent = AgentFingerprint(id: part.id, name: part.name)
        return locations[agent].contains { isSelected($0.node) }
            || part.endpoints.contains { announcesAgent(at: $0, on: isSelected) { $0.name == agent.name } }
    }

    /// A node that announces tunnels without their agents, as Go Piko does, may have any agent.
    func announcesAgent(
        at endpoint: String, on isSelected: (_ node: String) -> Bool, where isWanted: (AgentFingerprint) -> Bool
    ) -> Bool {
        for announcement in entries[endpoint]?.announcements ?? [] where isSelected(announcement.node) {
            var namesAgents = false
            for case .process(let agent) in announcement.marks {
                if isWanted(agent) { return true }
                namesAgents = true
            }
            if !namesAgents, announcement.tunnels > 0 { return true }
        }
        return false
    }

    /// Whether the endpoint has lost an agent twice since then, on any nodes. Go Piko does not report it.
    package func hasLostAgentsRepeatedly(_ endpoint: String, since start: WallTime) -> Bool {
        entries[endpoint]?.agentLosses.previous ?? .epoch > start
    }

    package func endpoints(ofAgent id: String) -> Set<String> {
        Set(locations[AgentFingerprint(id: id)].map(\.endpoint))
    }

    /// The nodes that know the agents of these endpoints; nil if any node may, because agents have come or gone.
    package func nodes(knowing endpoints: Set<String>, now: WallTime) -> Set<String>? {
        var nodes: Set<String> = []
        for endpoint in endpoints {
            guard let entry = entries[endpoint], entry.isServed, now >= entry.settlesAt else { return nil }
            nodes.formUnion(entry.announcements.map(\.node))
        }
        return nodes.isEmpty ? nil : nodes
    }
}
