// SPDX-License-Identifier: MIT
// The status of a node according to gossip. Commands can filter by it.

/// The status of a node. Requests are forwarded to active nodes only.
public enum NodeStatus: String, CaseIterable, Sendable {
    case active, unreachable, left
}
