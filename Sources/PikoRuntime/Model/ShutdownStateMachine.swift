// SPDX-License-Identifier: MIT
// Decides when an agent or a forward stops accepting clients, and when it ends. A server has `DrainPlan`. Pure.

import PikoCore

/// The work of a process that shuts down. Counting is expensive, so each state asks only for what it needs.
protocol RemainingWork {
    /// Whether no connection or stream is active.
    var isIdle: Bool { get }
    /// Whether an end would cut a request or a connection.
    var hasOpenWork: Bool { get }
    /// The same, for those that began in this period. A start of nil is no limit.
    func hasOpenWork(begunAfter start: Deadline?, by end: Deadline) -> Bool
}

struct ShutdownStateMachine {
    enum Action: Equatable {
        /// Keep accepting clients and reloading the configuration. Poll again by the deadline.
        case serve(until: Deadline)
        /// Stop accepting clients, and poll again.
        case drain
        case wait(until: Deadline)
        /// Close everything. The warning is nil if that cuts nothing.
        case end(warning: LogEvent?)
    }

    private enum State {
        /// Waits for the work that began before the signal.
        case serving(until: Deadline)
        /// Gives the last clients time to finish.
        case closing(until: Deadline)
        /// Waits for the earlier work, for later work that is younger than `finishing`, and for tunnels that still
        /// deliver the last bytes. After an outage, a tunnel may bring requests even now.
        case finishing
    }

    private let began: Deadline
    private let grace: TimeAmount
    private let closing: TimeAmount
    private let finishing: TimeAmount
    private var state: State

    /// - Parameters:
    ///   - closing: time from the last accepted client to the end. Later work has this long to finish.
    ///   - finishing: the end also waits for work that is younger than this.
    init(began: Deadline, grace: TimeAmount, closing: TimeAmount, finishing: TimeAmount) {
        self.began = began
        self.grace = grace
        self.closing = closing
        self.finishing = finishing
        state = .serving(until: began + grace - min(closing, grace))
    }

    /// - Parameter isUrged: whether a second signal has arrived.
    mutating func poll(_ work: some RemainingWork, isUrged: Bool, now: Deadline) -> Action {
        let end: Deadline = began + grace
        let mayWait: Bool = !isUrged && now < end

        switch state {
        case .serving(let deadline):
            if mayWait, now < deadline, hasEarlierWork(work), !wouldAbortNextClient(work, now: now) {
                return .serve(until: deadline)
            }
            state = .closing(until: min(now + closing, end))
            return .drain
        case .closing(let deadline):
            if mayWait, now < deadline, !work.isIdle { return .wait(until: deadline) }
            state = .finishing
        case .finishing:
            if work.isIdle { return .end(warning: nil) }
            if mayWait, !work.hasOpenWork || hasEarlierWork(work) { return .wait(until: end) }
            if mayWait, hasYoungWork(work, begunBy: .distantFuture, now: now) { return .wait(until: end) }
            // Work may begin or finish between two questions, so this one is asked before and after the others.
            if mayWait, !work.hasOpenWork { return .wait(until: end) }
            return .end(warning: isUrged ? .stoppedAtOnce : now < end ? .laterWorkCut : .gracePeriodOver)
        }
        return poll(work, isUrged: isUrged, now: now)
    }

    /// If work takes longer than `closing`, the end of the grace period would abort what is accepted next.
    private func wouldAbortNextClient(_ work: some RemainingWork, now: Deadline) -> Bool {
        now >= began + grace - min(finishing, grace / 2) && hasYoungWork(work, begunBy: now - closing, now: now)
    }

    private func hasEarlierWork(_ work: some RemainingWork) -> Bool { work.hasOpenWork(begunAfter: nil, by: began) }

    private func hasYoungWork(_ work: some RemainingWork, begunBy end: Deadline, now: Deadline) -> Bool {
        let start: Deadline = max(began, now - finishing)
        return finishing > .zero && start < end && work.hasOpenWork(begunAfter: start, by: end)
    }
}
