// SPDX-License-Identifier: MIT
// The life of one open tunnel of an agent. Pure; `UpstreamTunnels` carries out its actions.

import PikoCore

/// A tunnel drains, and its path fails, independently of each other, so it has a state for each. `TunnelPlan` decides
/// which tunnels the listener needs. This decides what the plan learns of one tunnel, and which events are failures: a
/// tunnel that is known to be on its way out is not reported again when it is cut or closes.
struct TunnelStateMachine {
    enum Action: Equatable {
        case none
        case wait(until: Deadline)
        case sendGoAway
        /// Ask the plan for a successor. Open streams continue.
        case replace(Cause)
        /// Offer the tunnel to the plan again.
        case restore(wasSuspect: Bool)
    }

    enum Cause { case silence, cut, expected }

    /// After `drained`, the node has read the go away and no more streams can arrive.
    private enum Stage { case serving, released, draining, drained }

    /// A `suspect` tunnel had to be replaced at some point. An `indirect` one was resumed through another node, so it
    /// only finishes its streams.
    private enum Path: Comparable { case intact, suspect, indirect }

    private enum Link {
        case connected(Path)
        /// The plan learns of a cut only if the resumption is not quick.
        case resuming(Path)
    }

    /// Time until all nodes of a cluster have learned of a new tunnel by gossip.
    private static let timeToSpread: TimeAmount = .seconds(1)

    private var stage: Stage = .serving
    private var link: Link = .connected(.intact)

    private var path: Path {
        switch link {
        case .connected(let path), .resuming(let path): path
        }
    }

    /// Whether the node may still open streams, because it has not read the go away yet.
    var isDraining: Bool { stage == .draining }
    var isEndExpected: Bool { stage == .draining || stage == .drained || path != .intact }

    /// The tunnel drains after a delay, because other nodes use it until they have learned of its replacement.
    mutating func released(now: Deadline) -> Action {
        assert(stage == .serving, "the plan releases a tunnel once, and not after the listener has begun to stop")
        stage = .released
        return .wait(until: now + Self.timeToSpread)
    }

    /// The delay is over, or the listener stops.
    mutating func drain() -> Action {
        guard stage != .draining, stage != .drained else { return .none }
        stage = .draining
        return .sendGoAway
    }

    mutating func drainDidFinish() { stage = .drained }

    mutating func connectionWasCut() { link = .resuming(path) }

    mutating func fellSilent() -> Action {
        guard case .connected = link else { return .none }
        link = .connected(max(path, .suspect))
        return .replace(.silence)
    }

    mutating func nodeResponded() -> Action {
        link = .connected(path)
        return path == .indirect ? .none : .restore(wasSuspect: path == .suspect)
    }

    /// The resumption takes long, or has succeeded only through another node.
    mutating func resumptionFellShort(isIndirect: Bool) -> Action {
        defer { link = .connected(max(path, isIndirect ? .indirect : .suspect)) }
        return .replace(isIndirect || isEndExpected ? .expected : .cut)
    }

    /// The tunnel is replaced like a silent one: the same node may get its successor, and it serves until then.
    mutating func tokenWasReplaced() -> Action {
        switch link {
        case .connected(let path): link = .connected(max(path, .suspect))
        case .resuming(let path): link = .resuming(max(path, .suspect))
        }
        return .replace(.expected)
    }
}
