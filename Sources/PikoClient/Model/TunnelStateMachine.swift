// SPDX-License-Identifier: MIT
// The life of one open tunnel of an agent. Pure; `TunnelPlan` has one for each tunnel.

import PikoCore

/// The plan gives a tunnel up, the tunnel drains, and its path fails, independently of each other, so it has a state
/// for each. A tunnel that is known to be on its way out is not reported as a failure when it is cut or closes.
struct TunnelStateMachine: Sendable {
    enum Event: Equatable {
        /// The node asked the agent to move the tunnel to another node.
        case toldToGo(nodeLeaves: Bool)
        /// The node does not answer pings. It may recover.
        case fellSilent
        case nodeResponded
        case connectionWasCut
        /// The resumption takes long, or has succeeded only through another node.
        case resumptionFellShort(isIndirect: Bool)
        /// The tunnel is replaced like a silent one: the same node may get its successor, and it serves until then.
        case tokenWasReplaced
        case goAwayWasSent
        /// No more streams can arrive.
        case goAwayWasRead
    }

    enum Departure: Equatable {
        case move
        case nodeShutdown(since: Deadline)
        /// After a dial has begun or reached its node, the node may have replaced the tunnel, so it never serves again.
        case silence(mayReturn: Bool)
    }

    /// A `suspect` tunnel had to be replaced at some point. An `indirect` one was resumed through another node, so it
    /// only finishes its streams.
    enum Path: Comparable { case intact, suspect, indirect }

    enum Drain { case notStarted, started, finished }

    private enum Stage: Equatable {
        case serving
        case leaving(Departure)
        case released(Departure)
    }

    let number: UInt32
    let node: String?
    let since: Deadline
    private var stage: Stage = .serving
    private(set) var drain: Drain = .notStarted
    private(set) var path: Path = .intact
    /// A cut needs no replacement if the resumption is quick.
    private(set) var isResuming: Bool = false

    init(number: UInt32, node: String?, since: Deadline) {
        self.number = number
        self.node = node
        self.since = since
    }

    private var departure: Departure? {
        switch stage {
        case .serving: nil
        case .leaving(let departure), .released(let departure): departure
        }
    }

    var isServing: Bool { stage == .serving }
    var isLeaving: Bool { if case .leaving = stage { true } else { false } }
    var wasSilent: Bool { if case .silence = departure { true } else { false } }
    var nodeLeavesSince: Deadline? { if case .nodeShutdown(let since) = departure { since } else { nil } }
    var isEndExpected: Bool { drain != .notStarted || path != .intact }

    /// Returns whether the plan has to decide again.
    /// - Parameter isNeeded: the listener has too few serving tunnels.
    mutating func handle(_ event: Event, isNeeded: Bool, now: Deadline) -> Bool {
        switch event {
        case .toldToGo(let nodeLeaves):
            if isServing { stage = .leaving(nodeLeaves ? .nodeShutdown(since: now) : .move) }
            return true
        case .fellSilent where isResuming: break
        case .fellSilent, .tokenWasReplaced: return leave(withPath: .suspect)
        case .resumptionFellShort(let isIndirect):
            isResuming = false
            return leave(withPath: isIndirect ? .indirect : .suspect)
        case .nodeResponded:
            isResuming = false
            if isNeeded, path != .indirect, stage == .leaving(.silence(mayReturn: true)) { stage = .serving }
            return path != .indirect
        case .connectionWasCut: isResuming = true
        case .goAwayWasSent: drain = .started
        case .goAwayWasRead: drain = .finished
        }
        return false
    }

    private mutating func leave(withPath new: Path) -> Bool {
        path = max(path, new)
        if isServing { stage = .leaving(.silence(mayReturn: true)) }
        return true
    }

    mutating func dialDidBegin() {
        if isLeaving, wasSilent { stage = .leaving(.silence(mayReturn: false)) }
    }

    /// A tunnel can fall silent and recover during one dial, which its node accepts as the replacement.
    mutating func nodeDidAcceptDial() {
        if isServing, path != .intact { stage = .leaving(.move) } else { dialDidBegin() }
    }

    mutating func release() {
        guard case .leaving(let departure) = stage else { return assertionFailure("only a leaving tunnel is released") }
        stage = .released(departure)
    }
}
