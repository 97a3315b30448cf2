// SPDX-License-Identifier: MIT
// The agents whose tunnels to this node closed in the last hour. The shared table keeps them longer, but only those
// with a token, and it reaches other nodes only with gossip keys. Any thread.

import PikoCore
import PikoRuntime
import Synchronization

final class OfflineAgents: Sendable {
    private static let memory: TimeAmount = .hours(1)

    private struct Key: Hashable {
        let endpoint: String
        let name: String
    }

    private struct State {
        var agents: [String: FleetAgent] = [:]
        /// The id of the last agent of each endpoint and name, so that an agent that restarts is kept once.
        var owners: [Key: String] = [:]
        var slots = ShareLedger<Key>()

        mutating func release(_ key: Key) {
            slots.remove(key)
            guard let id = owners.removeValue(forKey: key) else { return }
            agents[id]?.endpoints.remove(key.endpoint)
            if agents[id]?.endpoints.isEmpty == true { agents[id] = nil }
        }
    }

    private let state = Mutex(State())
    private let log: Log

    init(log: Log) { self.log = log }

    var all: [FleetAgent] { Array(state.withLock { $0.agents }.values) }

    func tunnelClosed(of agent: AgentIdentity, endpoint: String, node: String) {
        var part = FleetAgent(agent, endpoint: endpoint, node: node)
        (part.isOnline, part.since) = (false, WallTime.now.rounded(.down))
        let key = Key(endpoint: endpoint, name: part.name)
        let owner = ShareOwner(tenant: agent.tenant, bearer: agent.bearer)
        let isKept = state.withLock { state in
            state.release(key)
            let slot = state.slots.admit(key, of: owner, limit: FixedLimit.offlineAgents.value)
            guard slot != .refused else { return false }
            if case .displaced(let other) = slot { state.release(other) }
            state.owners[key] = part.id
            if state.agents[part.id]?.add(part) == nil { state.agents[part.id] = part }
            return slot == .added
        }
        if !isKept { log.reached(.offlineAgents) }
    }

    func expire(now: WallTime) {
        state.withLock { state in
            let agents = state.agents.filter { $0.value.since + Self.memory > now }
            guard agents.count < state.agents.count else { return }
            state.agents = agents
            for (key, id) in state.owners where agents[id] == nil { state.release(key) }
        }
    }
}
