// SPDX-License-Identifier: MIT
// The shutdown of an agent or a forward, in virtual time. Times are milliseconds after the signal.

import PikoCore
import Testing

@testable import PikoRuntime

@Suite struct ShutdownStateMachineTests {
    private static let signal: Int = 100_000
    private static let forever: Int = 1_000_000

    private struct Work: RemainingWork {
        var requests: [Range<Int>]
        /// A tunnel delivers the last bytes until then.
        var deliversUntil: Int
        var now: Int = 0

        var isIdle: Bool { !hasOpenWork && now >= deliversUntil }
        var hasOpenWork: Bool { requests.contains { $0.contains(now) } }

        func hasOpenWork(begunAfter start: Deadline?, by end: Deadline) -> Bool {
            requests.contains {
                let began: Deadline = ShutdownStateMachineTests.time($0.lowerBound)
                return $0.contains(now) && began <= end && start.map { began > $0 } != false
            }
        }
    }

    private struct Outcome: Equatable {
        var drain: Int
        var end: Int
        var warning: LogEvent?
    }

    private static func time(_ offset: Int) -> Deadline { .distantPast + .milliseconds(UInt64(signal + offset)) }

    /// With a grace period of 20 s, and 1 s for closing.
    private func shutDown(
        _ requests: [Range<Int>], deliversUntil: Int = 0, grace: TimeAmount = .seconds(20),
        finishing: TimeAmount = .seconds(5), secondSignal: Int = forever
    ) -> Outcome? {
        var machine = ShutdownStateMachine(
            began: Self.time(0), grace: grace, closing: .seconds(1), finishing: finishing)
        var work: Work = Work(requests: requests, deliversUntil: deliversUntil)
        var drain: Int?

        while work.now < Self.forever {
            switch machine.poll(work, isUrged: work.now >= secondSignal, now: Self.time(work.now)) {
            case .serve(let deadline):
                #expect(drain == nil && deadline > Self.time(work.now))
                work.now += 50
            case .wait(let deadline):
                #expect(drain != nil && deadline > Self.time(work.now))
                work.now += 50
            case .drain:
                #expect(drain == nil)
                drain = work.now
            case .end(let warning): return drain.map { Outcome(drain: $0, end: work.now, warning: warning) }
            }
        }
        return nil
    }

    @Test func anIdleProcessEndsAtOnce() {
        #expect(shutDown([]) == Outcome(drain: 0, end: 0))
    }

    @Test func itServesUntilTheEarlierWorkIsDone() {
        #expect(shutDown([-10..<3000]) == Outcome(drain: 3000, end: 3000))
        #expect(shutDown([-10..<3000, 2900..<3400]) == Outcome(drain: 3000, end: 3400))
    }

    @Test func endlessEarlierWorkIsCutAfterTheGracePeriod() {
        #expect(shutDown([-10..<Self.forever]) == Outcome(drain: 19_000, end: 20_000, warning: .gracePeriodOver))
        #expect(shutDown([-10..<Self.forever], grace: .zero) == Outcome(drain: 0, end: 0, warning: .gracePeriodOver))
    }

    @Test func laterWorkGetsTheTimeForClosingOrFinishing() {
        let requests: [Range<Int>] = [-10..<3000, 2000..<Self.forever]
        #expect(shutDown(requests) == Outcome(drain: 3000, end: 7000, warning: .laterWorkCut))
        #expect(shutDown(requests, finishing: .zero) == Outcome(drain: 3000, end: 4000, warning: .laterWorkCut))
    }

    @Test func onlySlowRequestsMakeItStopAcceptingEarly() {
        #expect(shutDown([-10..<Self.forever, 15_000..<17_000])?.drain == 16_000)
        #expect(shutDown([-10..<Self.forever, 15_000..<15_900, 10_000..<14_000])?.drain == 19_000)
    }

    @Test func tunnelsDeliverTheLastBytesWithinTheGracePeriod() {
        #expect(shutDown([], deliversUntil: 12_000) == Outcome(drain: 0, end: 12_000))
        #expect(shutDown([], deliversUntil: Self.forever) == Outcome(drain: 0, end: 20_000, warning: .gracePeriodOver))
    }

    @Test func aRequestThatAnOutageHasDelayedGetsTheTimeForFinishing() {
        #expect(shutDown([3000..<3400], deliversUntil: 3100) == Outcome(drain: 0, end: 3400))
        let endless: Outcome? = shutDown([3000..<Self.forever], deliversUntil: 3100)
        #expect(endless == Outcome(drain: 0, end: 8000, warning: .laterWorkCut))
    }

    @Test func workThatFinishesBetweenTwoQuestionsStillDeliversItsLastBytes() {
        final class FinishingWork: RemainingWork {
            let isIdle: Bool = false
            var hasOpenWork: Bool = true

            func hasOpenWork(begunAfter start: Deadline?, by end: Deadline) -> Bool {
                hasOpenWork = false
                return false
            }
        }

        var machine = ShutdownStateMachine(
            began: Self.time(0), grace: .seconds(20), closing: .seconds(1), finishing: .seconds(5))
        #expect(machine.poll(FinishingWork(), isUrged: false, now: Self.time(0)) == .drain)
        #expect(machine.poll(FinishingWork(), isUrged: false, now: Self.time(1000)) == .wait(until: Self.time(20_000)))
    }

    @Test(arguments: [1000, 3500, 6000, 9000])
    func aSecondSignalEndsEachState(at time: Int) {
        let outcome = shutDown([-10..<3000, 2900..<7000], deliversUntil: 12_000, secondSignal: time)
        #expect(outcome == Outcome(drain: min(time, 3000), end: time, warning: .stoppedAtOnce))
    }
}
