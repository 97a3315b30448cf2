// SPDX-License-Identifier: MIT
// Decides how long a starting node waits for the state of its peers. A plain value: no sockets and no clock.

import PikoCore

/// A node is ready when it has the routes, and the part of the shared table that decides access.
///
/// It waits only for peers that it knows to have such state, so a lone node and a new cluster do not wait. The transfer
/// may take any time while it advances, because the timeouts count from the last progress. They are short if the node
/// has one copy of the state, and only compares it with others. Without a copy, it also waits for peers that have
/// become unreachable: its restart makes them all discard its old routes, which stalls them if the fleet is large.
struct StateTransfer: Sendable {
    /// How far the node has read one kind of state.
    struct Progress: Equatable, Sendable {
        /// Changes when the node reads state that a peer had when they met, but not with the peer's later changes.
        var position: UInt64 = 0
        /// Whether the node has read all of it from one ready peer.
        var hasCopy = false
        var awaitsReachablePeer = false
        var awaitsUnreachablePeer = false

        /// Whether the node has no copy, although one exists.
        var isMissing: Bool { !hasCopy && (awaitsReachablePeer || awaitsUnreachablePeer) }

        fileprivate var timeout: TimeAmount {
            if isMissing { return StateTransfer.longTimeout }
            return awaitsReachablePeer ? StateTransfer.shortTimeout : .zero
        }

        mutating func awaitPeer(isReachable: Bool) {
            if isReachable { awaitsReachablePeer = true } else { awaitsUnreachablePeer = true }
        }
    }

    enum Action: Equatable, Sendable {
        /// Stay unready.
        case wait
        case proceed
        /// The peers do not send their state. The node may serve without it, and must report that.
        case giveUp
    }

    private enum State {
        case idle
        case reading(position: UInt64, since: Deadline)
    }

    static let shortTimeout: TimeAmount = .seconds(5)
    /// Allows for three attempts at a gossip connection.
    static let longTimeout: TimeAmount = .seconds(30)

    private var state = State.idle

    mutating func update(routes: Progress, table: Progress, now: Deadline) -> Action {
        let timeout = max(routes.timeout, table.timeout)
        guard timeout > .zero else {
            state = .idle
            return .proceed
        }

        let position = routes.position &+ table.position
        switch state {
        case .reading(position, let since):
            if now - since < timeout { return .wait }
            return routes.isMissing || table.isMissing ? .giveUp : .proceed
        case .idle, .reading:
            state = .reading(position: position, since: now)
            return .wait
        }
    }
}
