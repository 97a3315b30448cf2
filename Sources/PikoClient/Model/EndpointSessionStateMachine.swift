// SPDX-License-Identifier: MIT
// The life of one session with a TCP or UDP endpoint. Pure; `EndpointSession` is its shell.

import PikoCore

/// A session, from its first request to its end.
///
/// Its transport is a WebSocket, either of its own or in a stream of a shared connection. Resumption replaces the
/// transport for three reasons: it has broken or stalled, the first request has lost its response after early bytes
/// went out, or a large transfer would delay the other streams. The session has no backoff: it requests a transport
/// from `EndpointConnectionStateMachine`, and dials when that grants one.
struct EndpointSessionStateMachine {
    enum Action: Equatable {
        case request(TransportNeed, isRetry: Bool = false)
        /// Cancel the request and its attempt.
        case withdraw
        case dial(Upgrade, TransportRoute, timeout: TimeAmount)
        /// Cancel the attempt, and report it as `AttemptFailure.silent`.
        case timeOutAttempt
        case pauseEarlyBytes

        // These concern the transport that the last attempt has brought.
        /// Report the agent's first frame with `replyReceived`.
        case readReply
        case closeTransport
        /// Send the agent a reset.
        case refuseTransport
        case open(isResumable: Bool)
        case resume

        case cancelMove
        /// Inform the agent that the session will not resume.
        case leave
        /// Reset the session. `closed` follows.
        case abort(AbortReason)
        case reportInterruption
        case reportResumption(pause: TimeAmount)
        /// The last action.
        case finish(Outcome)
    }

    enum Upgrade: Equatable {
        /// With a new connection id, because the agent may have accepted an earlier attempt.
        case open
        case resume(listener: String)
        case move(listener: String)
        case farewell(listener: String)
    }

    enum AbortReason { case expired, denied, agentGone }
    enum Outcome { case notOpened, cancelled, closed }

    private enum State {
        case opening(Opening)
        case open(Open)
        case moving(Open, Move)
        case interrupted(Interruption)
        case closing(listener: String, Closing)
        case closed
    }

    private struct Opening {
        enum Step {
            case waiting
            case dialling(TransportRoute, silentAt: Deadline?)
            case readingReply(until: Deadline)
        }

        let until: Deadline
        /// `resume` if the service may have received early bytes. The agent's reply shows whether to start over.
        var need: TransportNeed = .open
        var step: Step = .waiting
        var retries: Int = 0
        /// A load balancer may have chosen a node that has just died, so the request is repeated after this time
        /// without a response or a heartbeat. It doubles each time, for slow links and for nodes without heartbeats.
        var silenceTimeout: TimeAmount = EndpointSessionStateMachine.heartbeatTimeout
    }

    private struct Open {
        /// The agent's listener that holds the other end.
        let listener: String
        var lastInterruption: (since: Deadline, resumedAt: Deadline)?
    }

    private enum Move {
        case waiting(until: Deadline)
        case dialling
        /// The agent ends the stream when it has the new WebSocket, whose 101 may still be on its way.
        case streamEnded(until: Deadline)
        /// Waits for the agent's last bytes in the stream, which the agent would otherwise send again.
        case handingOver(until: Deadline)
    }

    private struct Interruption {
        let open: Open
        let since: Deadline
        var until: Deadline
        /// How long the path had been silent before. For the client, this is part of the pause.
        let silence: TimeAmount
        /// The session keeps a stalled transport until it has a new one.
        var isStalled: Bool
        var isReported: Bool = false
    }

    private enum Closing {
        case aborting(AbortReason)
        case farewell(until: Deadline, retries: Int)
    }

    /// Twice the interval of a node's heartbeats.
    static let heartbeatTimeout: TimeAmount = .seconds(4)
    /// How often a first request or a farewell is repeated after an error that is not a node's own response.
    private static let maxRetries: Int = 5
    /// The longest time for one attempt to resume.
    private static let maxResumeTime: TimeAmount = .seconds(5)
    /// The request of a move waits behind the transfer's first bytes. If it arrives after its timeout, the agent still
    /// leaves the stream.
    private static let maxMoveTime: TimeAmount = .seconds(15)
    private static let maxHandoverTime: TimeAmount = .seconds(1)
    private static let maxFarewellTime: TimeAmount = .seconds(1)
    /// A shorter interruption is not reported, and a shorter resumption does not end it.
    private static let settlingTime: TimeAmount = .seconds(1)
    /// How long both ends wait for each other while the agent drains. Its supervisor may have killed it.
    static let drainResumeTimeout: TimeAmount = .seconds(15)

    private var state: State
    private let timeout: TimeAmount
    private var resumeTimeout: TimeAmount

    /// The session begins with a request for `TransportNeed.open`.
    /// - Parameter resumeTimeout: 0 if the session does not resume.
    init(timeout: TimeAmount, resumeTimeout: TimeAmount, now: Deadline) {
        self.timeout = timeout
        self.resumeTimeout = resumeTimeout
        state = .opening(Opening(until: now + timeout))
    }

    /// When to call `timedOut`. An attempt also has the timeout of its `dial` action.
    var deadline: Deadline? {
        switch state {
        case .opening(let opening):
            switch opening.step {
            case .waiting: opening.until
            case .dialling(_, let silentAt): silentAt
            case .readingReply(let until): until
            }
        case .moving(_, .waiting(let until)), .moving(_, .handingOver(let until)): until
        case .moving(_, .streamEnded(let until)): until
        case .interrupted(let interruption): interruption.until
        case .closing(_, .farewell(let until, _)): until
        case .open, .moving(_, .dialling), .closing(_, .aborting), .closed: nil
        }
    }

    var isInterrupted: Bool {
        if case .interrupted = state { true } else { false }
    }

    /// Whether the agent would learn of the session's end only by a farewell.
    var mayNeedFarewell: Bool {
        switch state {
        case .moving, .interrupted, .closing: true
        case .opening, .open, .closed: false
        }
    }

    /// Whether a node has refused the session, which explains more than what happens at its replacement.
    var wasRefused: Bool {
        if case .opening(let opening) = state, case .openElsewhere = opening.need { true } else { false }
    }

    var lastResumption: Deadline? {
        if case .interrupted(let interruption) = state { interruption.open.lastInterruption?.resumedAt } else { nil }
    }

    // MARK: Events of the endpoint's connection

    mutating func granted(_ route: TransportRoute, now: Deadline) -> [Action] {
        let resumeTime: TimeAmount = min(timeout, Self.maxResumeTime)
        switch state {
        case .opening(var opening):
            defer { state = .opening(opening) }
            let timeLeft: TimeAmount = opening.until - now
            if case .resume(let listener) = opening.need {
                opening.step = .dialling(route, silentAt: nil)
                return [.dial(.resume(listener: listener), route, timeout: min(timeLeft, resumeTime))]
            }
            // The last attempt gets all the remaining time.
            let isLast: Bool = timeLeft < opening.silenceTimeout * 3
            opening.step = .dialling(route, silentAt: isLast ? nil : now + opening.silenceTimeout)
            return [.dial(.open, route, timeout: timeLeft)]
        case .moving(let open, .waiting):
            state = .moving(open, .dialling)
            // After a resumption, a backlog is held back until the move ends.
            let mayBeHeld: Bool = open.lastInterruption.map { now - $1 < Self.maxMoveTime } ?? false
            let moveTime: TimeAmount = mayBeHeld ? resumeTime : min(timeout, Self.maxMoveTime)
            return [.dial(.move(listener: open.listener), route, timeout: moveTime)]
        case .interrupted(let interruption):
            return [.dial(.resume(listener: interruption.open.listener), route, timeout: resumeTime)]
        case .closing(let listener, .farewell):
            return [.dial(.farewell(listener: listener), route, timeout: Self.maxFarewellTime)]
        case .open, .moving, .closing, .closed:
            assertionFailure("a grant needs a request")
            return [.withdraw]
        }
    }

    mutating func rejected(now: Deadline) -> [Action] {
        switch state {
        case .opening(let opening):
            guard case .resume = opening.need else { return finish(.notOpened) }
            return [.withdraw] + wait(opening, for: opening.need, now: now)
        case .moving: return attemptFailed(.refused, earlyBytesAgent: nil, now: now)
        case .interrupted(let interruption):
            return [.withdraw, .request(.resume(listener: interruption.open.listener))]
        case .open, .closing, .closed: return []
        }
    }

    /// Another session's attempt has failed while this one waits.
    mutating func failureShared(_ failure: AttemptFailure, now: Deadline) -> [Action] {
        switch state {
        case .opening(var opening):
            if case .resume = opening.need { return failure == .agentGone ? finish(.notOpened) : [] }
            switch failure {
            case .silent: opening.silenceTimeout = opening.silenceTimeout * 2
            case .nodeLost where opening.retries < Self.maxRetries: opening.retries += 1
            default: return finish(.notOpened)
            }
            state = .opening(opening)
            return []
        case .interrupted(let interruption): return resumptionFailed(interruption, failure, then: [], now: now)
        case .closing(_, .farewell(_, retries: 0)): return finish(.closed)
        case .open, .moving, .closing, .closed: return []
        }
    }

    // MARK: Results of attempts

    mutating func heartbeatReceived(now: Deadline) {
        guard case .opening(var opening) = state, case .dialling(let route, let due?) = opening.step else { return }
        opening.step = .dialling(route, silentAt: max(due, now + opening.silenceTimeout))
        state = .opening(opening)
    }

    /// - Parameter listener: the agent's listener that holds the session; nil if the session cannot resume.
    mutating func attemptSucceeded(listener: String?, now: Deadline) -> [Action] {
        switch state {
        case .opening(var opening):
            if case .resume = opening.need {
                opening.step = .readingReply(until: now + Self.maxResumeTime)
                state = .opening(opening)
                return [.readReply]
            }
            guard let listener, resumeTimeout > .zero else { return [.open(isResumable: false)] + finish(.closed) }
            state = .open(Open(listener: listener))
            return [.open(isResumable: true)]
        case .moving(let open, .streamEnded): return finishMove(open)
        case .moving(let open, .dialling):
            state = .moving(open, .handingOver(until: now + Self.maxHandoverTime))
            return []
        case .interrupted(let interruption):
            state = .open(Open(listener: interruption.open.listener, lastInterruption: (interruption.since, now)))
            return [.reportResumption(pause: now - interruption.since + interruption.silence), .resume]
        case .closing(_, .farewell): return [.refuseTransport] + finish(.closed)
        case .open, .moving, .closing, .closed:
            assertionFailure("a result needs an attempt")
            return [.closeTransport]
        }
    }

    /// - Parameter earlyBytesAgent: the listener to which the attempt has sent early bytes; nil if it has sent none.
    mutating func attemptFailed(_ failure: AttemptFailure, earlyBytesAgent: String?, now: Deadline) -> [Action] {
        switch state {
        case .opening(let opening): return openingFailed(opening, failure, earlyBytesAgent: earlyBytesAgent, now: now)
        case .moving(let open, .streamEnded):
            return [.cancelMove] + interrupt(open, isStalled: false, silence: .zero, now: now)
        case .moving(let open, _):
            state = .open(open)
            return [.cancelMove]
        case .interrupted(let interruption):
            let retry: Action = .request(.resume(listener: interruption.open.listener), isRetry: failure != .unread)
            return resumptionFailed(interruption, failure, then: [retry], now: now)
        case .closing(let listener, .farewell(let until, let retries)):
            if failure == .unread { return [.request(.farewell)] }
            guard retries > 0, failure.reachedNoNode else { return finish(.closed) }
            state = .closing(listener: listener, .farewell(until: until, retries: retries - 1))
            return [.request(.farewell)]
        case .open, .closing, .closed:
            assertionFailure("a result needs an attempt")
            return []
        }
    }

    /// - Parameter reply: nil if the transport has ended without one.
    mutating func replyReceived(_ reply: ResumptionReply?, now: Deadline) -> [Action] {
        guard case .opening(let opening) = state, case .readingReply = opening.step,
            case .resume(let listener) = opening.need
        else { return [] }

        switch reply {
        case .continues:
            state = .open(Open(listener: listener))
            return [.open(isResumable: true)]
        case .neverBegan: return [.closeTransport] + startOver(opening, with: .open, now: now)
        case .hasEnded: return [.closeTransport] + finish(.notOpened)
        case nil: return [.closeTransport] + wait(opening, for: opening.need, isRetry: true, now: now)
        }
    }

    // MARK: Events of the transport

    /// - Parameter silence: the time since the path was last known to work.
    mutating func transportLost(silence: TimeAmount, now: Deadline) -> [Action] {
        switch state {
        case .open(let open): return interrupt(open, isStalled: false, silence: silence, now: now)
        case .moving(let open, .waiting):
            return [.withdraw, .cancelMove] + interrupt(open, isStalled: false, silence: silence, now: now)
        case .moving(let open, .dialling):
            state = .moving(open, .streamEnded(until: now + Self.maxResumeTime))
            return []
        case .moving(_, .streamEnded): return []
        case .moving(let open, .handingOver): return finishMove(open)
        case .interrupted(var interruption):
            guard resumeTimeout > .zero else { return abort(interruption.open, .expired) }
            interruption.isStalled = false
            interruption.until = min(interruption.until, now + resumeTimeout)
            state = .interrupted(interruption)
            return []
        case .opening, .closing, .closed: return []
        }
    }

    mutating func transportStalled(silence: TimeAmount, now: Deadline) -> [Action] {
        switch state {
        case .open(let open): interrupt(open, isStalled: true, silence: silence, now: now)
        case .moving(let open, .handingOver): finishMove(open)
        case .moving(let open, _):
            [.withdraw, .cancelMove] + interrupt(open, isStalled: true, silence: silence, now: now)
        case .opening, .interrupted, .closing, .closed: []
        }
    }

    mutating func transportRecovered(now: Deadline) -> [Action] {
        guard case .interrupted(let interruption) = state, interruption.isStalled else { return [] }
        state = .open(interruption.open)
        guard interruption.isReported else { return [.withdraw] }
        return [.withdraw, .reportResumption(pause: now - interruption.since + interruption.silence)]
    }

    /// The session's stream carries a large transfer, or is about to.
    mutating func transferIsLarge(now: Deadline) -> [Action] {
        switch state {
        case .open(let open) where resumeTimeout > .zero:
            state = .moving(open, .waiting(until: now + Self.maxResumeTime))
            return [.request(.move)]
        case .moving: return []
        case .opening, .open, .interrupted, .closing, .closed: return [.cancelMove]
        }
    }

    /// The session has ended at this side.
    /// - Parameter hasSentRequest: whether the agent may have received the request of the current attempt.
    mutating func closed(hasSentRequest: Bool, now: Deadline) -> [Action] {
        switch state {
        case .moving(_, .handingOver): [.refuseTransport] + finish(.closed)
        // The agent may have left the stream before it received the last frames.
        case .moving(let open, .dialling) where hasSentRequest, .moving(let open, .streamEnded):
            sendFarewell(to: open.listener, retries: 0, now: now)
        case .open, .moving, .closing(_, .aborting(.agentGone)): finish(.closed)
        case .interrupted(let interruption): sendFarewell(to: interruption.open.listener, retries: 0, now: now)
        // A node has just denied the token, so one is reachable, even if a load balancer now chooses a dead one.
        case .closing(let listener, .aborting(let reason)):
            sendFarewell(to: listener, retries: reason == .denied ? Self.maxRetries : 0, now: now)
        case .opening, .closing, .closed: []
        }
    }

    // MARK: Events of the owner

    mutating func timedOut(now: Deadline) -> [Action] {
        guard let deadline, now >= deadline else { return [] }
        switch state {
        case .opening(let opening):
            switch opening.step {
            case .waiting: return finish(.notOpened)
            case .dialling: return [.timeOutAttempt]
            case .readingReply: return replyReceived(nil, now: now)
            }
        case .moving(let open, .handingOver): return finishMove(open)
        case .moving(_, .streamEnded): return [.timeOutAttempt]
        case .moving(let open, _):
            state = .open(open)
            return [.withdraw, .cancelMove]
        case .interrupted(let interruption): return abort(interruption.open, .expired)
        case .closing: return finish(.closed)
        case .open, .closed: return []
        }
    }

    /// Has no effect once the session is open.
    mutating func cancel() -> [Action] {
        guard case .opening = state else { return [] }
        return [.closeTransport] + finish(.cancelled)
    }

    /// Call it before `transportLost`.
    mutating func agentIsDraining() { resumeTimeout = min(resumeTimeout, Self.drainResumeTimeout) }

    /// The process is about to end, so the session ends if it is interrupted, now or later.
    mutating func stopResuming(now: Deadline) -> [Action] {
        if case .opening = state { return [] }
        resumeTimeout = .zero

        switch state {
        case .open, .moving: return [.leave]
        case .interrupted(var interruption):
            guard interruption.isStalled else { return abort(interruption.open, .expired) }
            interruption.until = min(interruption.until, now + Self.maxResumeTime)
            state = .interrupted(interruption)
            return [.leave]
        case .closing(let listener, .farewell(let until, _)):
            state = .closing(listener: listener, .farewell(until: min(until, now + Self.maxFarewellTime), retries: 0))
            return []
        case .opening, .closing, .closed: return []
        }
    }

    // MARK: Transitions

    private mutating func openingFailed(
        _ opening: Opening, _ failure: AttemptFailure, earlyBytesAgent: String?, now: Deadline
    ) -> [Action] {
        var opening: Opening = opening
        if case .resume = opening.need {
            guard failure != .denied, failure != .agentGone else { return finish(.notOpened) }
            return wait(opening, for: opening.need, isRetry: failure != .unread, now: now)
        }

        if failure == .silent { opening.silenceTimeout = opening.silenceTimeout * 2 }
        if let earlyBytesAgent, failure.reachedNoNode || failure == .agentLost {
            return [.pauseEarlyBytes] + wait(opening, for: .resume(listener: earlyBytesAgent), now: now)
        }

        switch failure {
        case .silent, .nodeLost, .tokenFromIngress: return startOver(opening, with: opening.need, now: now)
        case .unread: return startOver(opening, with: opening.retries == 0 ? .open : .openWithoutStream, now: now)
        case .offline, .unavailable, .agentLost:
            guard opening.need == .open, case .dialling(.stream(let shared, _), _) = opening.step else {
                return finish(.notOpened)
            }
            return wait(opening, for: .openElsewhere(refusedBy: shared), now: now)
        case .unreachable, .agentGone, .denied, .refused: return finish(.notOpened)
        }
    }

    private mutating func startOver(_ opening: Opening, with need: TransportNeed, now: Deadline) -> [Action] {
        guard opening.retries < Self.maxRetries else { return finish(.notOpened) }
        var opening: Opening = opening
        opening.retries += 1
        return wait(opening, for: need, now: now)
    }

    private mutating func wait(
        _ opening: Opening, for need: TransportNeed, isRetry: Bool = false, now: Deadline
    ) -> [Action] {
        guard now < opening.until else { return finish(.notOpened) }
        var opening: Opening = opening
        opening.need = need
        opening.step = .waiting
        state = .opening(opening)
        return [.request(need, isRetry: isRetry)]
    }

    private mutating func finishMove(_ open: Open) -> [Action] {
        state = .open(open)
        return [.resume]
    }

    private mutating func interrupt(_ open: Open, isStalled: Bool, silence: TimeAmount, now: Deadline) -> [Action] {
        guard resumeTimeout > .zero else {
            state = .open(open)
            return isStalled ? [] : abort(open, .expired)
        }

        // A path that breaks at once is no better than none: the timeout and the backoff continue.
        let earlier: Deadline? = open.lastInterruption.flatMap { now - $1 < Self.settlingTime ? $0 : nil }
        let since: Deadline = earlier ?? now
        state = .interrupted(
            Interruption(open: open, since: since, until: since + resumeTimeout, silence: silence, isStalled: isStalled)
        )
        return [.request(.resume(listener: open.listener), isRetry: earlier != nil)]
    }

    private mutating func resumptionFailed(
        _ interruption: Interruption, _ failure: AttemptFailure, then retry: [Action], now: Deadline
    ) -> [Action] {
        if failure == .agentGone { return abort(interruption.open, .agentGone) }
        // A token that opens no new transport may still keep the stalled one.
        if failure == .denied, !interruption.isStalled { return abort(interruption.open, .denied) }
        guard resumeTimeout > .zero else { return abort(interruption.open, .expired) }
        guard !interruption.isReported, now - interruption.since >= Self.settlingTime else { return retry }

        var interruption: Interruption = interruption
        interruption.isReported = true
        state = .interrupted(interruption)
        return [.reportInterruption] + retry
    }

    private mutating func abort(_ open: Open, _ reason: AbortReason) -> [Action] {
        state = .closing(listener: open.listener, .aborting(reason))
        return [.withdraw, .abort(reason)]
    }

    private mutating func sendFarewell(to listener: String, retries: Int, now: Deadline) -> [Action] {
        // The farewells of a pool wait for each other, unless the process is about to end.
        let time: TimeAmount = resumeTimeout > .zero ? Self.maxResumeTime * 2 : Self.maxFarewellTime
        state = .closing(listener: listener, .farewell(until: now + time, retries: retries))
        return [.withdraw, .request(.farewell)]
    }

    private mutating func finish(_ outcome: Outcome) -> [Action] {
        state = .closed
        return [.withdraw, .finish(outcome)]
    }
}
