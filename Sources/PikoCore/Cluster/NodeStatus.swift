// SPDX-License-Identifier: MIT
// The status of a node according to gossip. Commands can filter by it.

/// The status of a node. Requests are forwarded to active nodes only.
public enum NodeStatus: String, CaseIterable, Sendable {
    case active, unreachable, left
}

extension NodeStatus {
    /// How long a peer may leave a probe unanswered before its open work ends. It may only have paused.
    public static let maxSilence: TimeAmount = .seconds(5)
    /// What is left of that when gossip reports the peer as unreachable, after 2 s.
    public static let refutationTime: TimeAmount = .seconds(3)
}
