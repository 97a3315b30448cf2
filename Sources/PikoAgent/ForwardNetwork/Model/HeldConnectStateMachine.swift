// SPDX-License-Identifier: MIT
// One intercepted TCP socket, from its first connect until its connection arrives at a stand-in port. Pure.

import PikoCore

/// Holds a connect while its session opens, so that a target that is down fails it, and the driver tries the next one.
///
/// After the hold, the socket keeps connecting, as to a host that drops its SYNs. If it were connected, a client that
/// sends one way could not notice that the dial fails.
///
/// A signal can restart the call, and threads or processes that share the socket can repeat it. All those calls wait
/// for the same session.
struct HeldConnectStateMachine<Call> {
    enum Action {
        case none
        /// Redirect the calls to the stand-in port.
        case release([Call])
        /// Redirect the calls to a port for this socket alone, which drops SYNs.
        case stall([Call])
        case acceptNextSYN
        case resetNextSYN
        case refuse([Call])
        /// The caller has not connected. Close the session.
        case abandon
    }

    private enum State {
        case holding(callsByThread: [Int32: Call], until: Deadline)
        case stalled(since: Deadline)
        case released(until: Deadline)
        /// The socket's port stays bound until then, so that no other listener gets its SYN.
        case resetting(until: Deadline)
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
        case .holding(_, let deadline), .released(let deadline), .resetting(let deadline): deadline
        case .stalled, .finished: nil
        }
    }

    var awaitsConnection: Bool { if case .stalled = state { true } else { isReleased } }
    var isReleased: Bool { if case .released = state { true } else { false } }
    var isFinished: Bool { if case .finished = state { true } else { false } }

    /// A thread makes one call at a time, so its earlier one has been interrupted.
    mutating func callReceived(_ call: Call, from thread: Int32, now: Deadline) -> Action {
        switch state {
        case .holding(var calls, let deadline):
            calls[thread] = call
            state = .holding(callsByThread: calls, until: deadline)
            return .none
        case .stalled: return .release([call])
        case .released(let deadline):
            state = .released(until: max(deadline, now + Self.arrivalTimeout))
            return .release([call])
        case .resetting, .finished: return .refuse([call])
        }
    }

    mutating func dialEnded(isOpen: Bool, now: Deadline) -> Action {
        switch state {
        case .holding(let calls, _):
            guard isOpen else { return cancel() }
            state = .released(until: now + Self.arrivalTimeout)
            return .release(Array(calls.values))
        case .stalled(let start):
            // The system doubles the pause between two SYNs.
            let deadline: Deadline = now + (now - start) + Self.arrivalTimeout
            state = isOpen ? .released(until: deadline) : .resetting(until: deadline)
            return isOpen ? .acceptNextSYN : .resetNextSYN
        case .released, .resetting, .finished: return .none
        }
    }

    mutating func timedOut(now: Deadline) -> Action {
        guard let deadline, now >= deadline else { return .none }
        guard case .holding(let calls, _) = state else { return cancel() }
        state = .stalled(since: now)
        return .stall(Array(calls.values))
    }

    mutating func cancel() -> Action {
        switch exchange(&state, with: .finished) {
        case .holding(let calls, _): .refuse(Array(calls.values))
        case .stalled, .released: .abandon
        case .resetting, .finished: .none
        }
    }
}
