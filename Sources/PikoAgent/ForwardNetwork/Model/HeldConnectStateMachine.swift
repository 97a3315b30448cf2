// SPDX-License-Identifier: MIT
// One intercepted TCP socket, from its first connect until its connection arrives at a stand-in port. Pure.

import PikoCore

/// Holds a connect while its session opens, so that a target that is down fails it, and the driver tries the next one.
///
/// A signal can restart the call, and threads or processes that share the socket can repeat it. All those calls wait
/// for the same session.
struct HeldConnectStateMachine<Call> {
    enum Action {
        case none
        /// Redirect the calls to the stand-in port.
        case release([Call])
        case refuse([Call])
        /// The caller has not connected. Close the session.
        case abandon
    }

    private enum State {
        case holding(callsByThread: [Int32: Call], until: Deadline)
        case released(until: Deadline)
        case finished
    }

    /// A held call also pauses a program's event loop, though its socket does not block.
    static var maxHold: TimeAmount { .milliseconds(950) }
    /// Long enough for a retransmitted SYN.
    static var arrivalTimeout: TimeAmount { .seconds(5) }

    private var state: State

    init(now: Deadline) { state = .holding(callsByThread: [:], until: now + Self.maxHold) }

    var deadline: Deadline? {
        switch state {
        case .holding(_, let deadline), .released(let deadline): deadline
        case .finished: nil
        }
    }

    var isReleased: Bool { if case .released = state { true } else { false } }

    /// A thread makes one call at a time, so its earlier one has been interrupted.
    mutating func callReceived(_ call: Call, from thread: Int32, now: Deadline) -> Action {
        switch state {
        case .holding(var calls, let deadline):
            calls[thread] = call
            state = .holding(callsByThread: calls, until: deadline)
            return .none
        case .released:
            state = .released(until: now + Self.arrivalTimeout)
            return .release([call])
        case .finished: return .refuse([call])
        }
    }

    mutating func dialSucceeded(now: Deadline) -> Action {
        guard case .holding(let calls, _) = state else { return .none }
        state = .released(until: now + Self.arrivalTimeout)
        return .release(Array(calls.values))
    }

    /// After the release, the connection is reset when it arrives.
    mutating func dialFailed() -> Action {
        guard case .holding(let calls, _) = state else { return .none }
        state = .finished
        return .refuse(Array(calls.values))
    }

    mutating func timedOut(now: Deadline) -> Action {
        guard let deadline, now >= deadline else { return .none }
        return isReleased ? cancel() : dialSucceeded(now: now)
    }

    mutating func cancel() -> Action {
        guard isReleased else { return dialFailed() }
        state = .finished
        return .abandon
    }
}
