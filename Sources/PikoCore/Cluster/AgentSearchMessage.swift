// SPDX-License-Identifier: MIT
// The messages with which nodes search for an agent. A plain value.

/// A gossip message of `MissingAgentTracker`, `AgentExitTracker` or `AgentReplacementTracker`.
public enum AgentSearchMessage: Hashable, Sendable {
    /// The sending node is looking for this listener: a forward has asked for it, but it has no tunnel there. An empty
    /// listener id means that an exclusive agent wants the endpoint, and makes each node ping its agents of that
    /// endpoint.
    case misses(ClusterListenerID)
    /// A reply to `misses`: the listener has a tunnel to the sending node, or has just dialled it.
    case has(ClusterListenerID)
    /// A reply to `misses`: the listener's direct connection has closed, so its process has probably exited.
    case ended(ClusterListenerID)
    /// The sender has lost the listener's tunnel. Each node asks agents on the same machine to test its lock.
    case lost(LostAgent)
    /// Another agent on the same machine has found the lock free, which proves that this agent has exited.
    case exited(LostAgent)
    /// The sender has lost the agent's tunnel. Each node pings its own tunnels of it, and looks for a replacement.
    case vanished(VanishedAgent)
    /// The sender has a tunnel of the agent's replacement.
    case replaced(VanishedAgent)

    public var name: ClusterListenerID {
        switch self {
        case .misses(let name), .has(let name), .ended(let name): name
        case .lost(let agent), .exited(let agent): agent.listener
        case .vanished(let agent), .replaced(let agent): agent.listener
        }
    }
}
