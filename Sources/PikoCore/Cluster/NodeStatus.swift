// SPDX-License-Identifier: MIT
// The status of a node, as gossip finds it and as commands filter by it.

/// The status of a node. Requests are forwarded to active nodes only.
public enum NodeStatus: String, CaseIterable, Sendable {
    case active, unreachable, left
}
