// SPDX-License-Identifier: MIT
// Tracks whether a starting node has found its cluster: whether it may report that it is ready, and when it must give
// up. A plain value without clock or sockets, confined to one loop. Gossip decides which nodes to contact, and
// keeps contacting the seeds.

import PikoCore

/// The progress of joining the cluster when a node starts.
struct JoinProgress: Sendable {
    /// How long the other nodes have to reply if the seeds include this node itself. Then this node
    /// starts a cluster. Connections to nodes that never existed may take long to fail.
    static let replyTimeout: TimeAmount = .seconds(3)
    /// How long the seeds must resolve to no other node before this node starts a cluster. A headless
    /// service of Kubernetes names the other nodes only when they run.
    static let quietTime: TimeAmount = .seconds(5)

    enum Outcome: Equatable, Sendable {
        case searching
        /// Another node sent its state.
        case joined
        /// There is no other node. This one starts a cluster, and continues to look for others.
        case first
        /// No node replied before the timeout.
        case failed
    }

    private(set) var outcome: Outcome
    /// Whether the node may report that it is ready.
    var isReady: Bool { outcome == .joined || outcome == .first }
    private let started: Deadline
    private let timeout: TimeAmount
    /// Whether a later lookup may name other nodes.
    private let canChange: Bool
    private var failed: Set<String> = []
    /// The result of the latest lookup; nil before the first.
    private var others: Set<String>?
    private var isListed = false
    private var isComplete = false
    /// Since when the seeds have resolved to no other node.
    private var quietSince: Deadline?

    /// - Parameters:
    ///   - seeds: the nodes to join. Without any, the node is a cluster of its own.
    init(seeds: [HostPort], timeout: TimeAmount, now: Deadline) {
        outcome = seeds.isEmpty ? .first : .searching
        canChange = seeds.contains { $0.host != "localhost" && NumericAddress($0.host) == nil }
        started = now
        self.timeout = timeout
    }

    /// Records what the seeds currently resolve to: other nodes, and whether this node is one of them.
    /// - Parameter isComplete: no lookup is still running.
    mutating func resolved(others: Set<String>, isListed: Bool, isComplete: Bool, now: Deadline) {
        self.others = others
        self.isListed = isListed
        self.isComplete = isComplete
        quietSince = others.isEmpty && isComplete ? quietSince ?? now : nil
        update(now)
    }

    /// Records that a seed did not reply.
    mutating func missed(_ address: String, now: Deadline) {
        failed.insert(address)
        update(now)
    }

    /// Records that another node sent its state.
    mutating func joined() {
        if outcome == .searching { outcome = .joined }
    }

    /// Updates the outcome for the current time.
    mutating func update(_ now: Deadline) {
        guard outcome == .searching else { return }
        let passed = now - started
        if let quietSince, !canChange || now >= quietSince + Self.quietTime {
            outcome = .first
        } else if isListed, isComplete, others?.isSubset(of: failed) == true, others?.isEmpty == false {
            outcome = .first
        } else if isListed, others?.isEmpty == false, passed >= Self.replyTimeout {
            outcome = .first
        } else if passed >= timeout {
            outcome = .failed
        }
    }
}
