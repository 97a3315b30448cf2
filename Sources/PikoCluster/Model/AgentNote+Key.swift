// SPDX-License-Identifier: MIT
// Encodes the messages of `MissingAgentTracker`, the search for lost agents, as gossip keys. Pure.

import PikoCore

extension AgentSearchMessage {
    /// The gossip key that announces this message.
    var key: String {
        switch self {
        case .misses(let name): GossipKey.missesPrefix + name.text
        case .has(let name): GossipKey.hasPrefix + name.text
        case .ended(let name): GossipKey.endedPrefix + name.text
        case .lost(let agent): GossipKey.lostPrefix + agent.joinedName.text
        case .exited(let agent): GossipKey.exitedPrefix + agent.joinedName.text
        case .vanished(let agent): GossipKey.vanishedPrefix + agent.joinedName.text
        case .replaced(let agent): GossipKey.replacedPrefix + agent.joinedName.text
        }
    }

    init?(key: String) {
        guard key.hasPrefix("_internal:"), let space = key.firstIndex(of: " ") else { return nil }
        let endpoint = String(key[key.index(after: space)...])

        func name(after prefix: String) -> ClusterListenerID? {
            guard key.hasPrefix(prefix) else { return nil }
            return ClusterListenerID(id: String(key[..<space].dropFirst(prefix.count)), endpoint: endpoint)
        }

        if let name = name(after: GossipKey.missesPrefix) {
            self = .misses(name)
        } else if let name = name(after: GossipKey.hasPrefix) {
            self = .has(name)
        } else if let name = name(after: GossipKey.endedPrefix) {
            self = .ended(name)
        } else if let agent = name(after: GossipKey.lostPrefix).flatMap(LostAgent.init(joinedName:)) {
            self = .lost(agent)
        } else if let agent = name(after: GossipKey.exitedPrefix).flatMap(LostAgent.init(joinedName:)) {
            self = .exited(agent)
        } else if let agent = name(after: GossipKey.vanishedPrefix).flatMap(VanishedAgent.init(joinedName:)) {
            self = .vanished(agent)
        } else if let agent = name(after: GossipKey.replacedPrefix).flatMap(VanishedAgent.init(joinedName:)) {
            self = .replaced(agent)
        } else {
            return nil
        }
    }
}
