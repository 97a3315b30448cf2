// SPDX-License-Identifier: MIT
// When an agent dials to resume a session, in virtual time.

import PikoCore
import TestSupport
import Testing

@testable import PikoClient

private struct Run {
    var plan = ResumeDialScheduler(roundTrip: .zero)
    var now = Deadline(uptime: .seconds(100))

    mutating func take(_ event: ResumeDialScheduler.Event) -> [ResumeDialScheduler.Directive] {
        plan.handle(event, now: now, random: 1)
    }

    mutating func wait() -> [ResumeDialScheduler.Directive] {
        now = plan.nextDue ?? now
        return take(.due)
    }
}

@Suite(.blocking) struct ResumePlanTests {
    @Test func aQuickResumptionNeedsNoReplacement() {
        var run = Run()
        let steps = [run.take(.cut), run.take(.fellSilent), run.take(.connected), run.take(.peerResponded)]
        #expect(steps == [[.dial(attempt: 1, timeout: .seconds(2))], [], [], []])
        #expect(run.plan.nextDue == nil)
    }

    @Test func aFailedDialStartsTheReplacementAndIsRepeatedSoon() {
        var run = Run()
        _ = run.take(.cut)
        for attempt: UInt32 in 2...20 {
            let before = run.now
            let steps = [run.take(.failed(.other)), run.wait()]
            #expect(steps == [attempt == 2 ? [.replace] : [], [.dial(attempt: attempt, timeout: .seconds(2))]])
            #expect(run.now - before <= ResumeDialScheduler.ceilingAfterCut)
        }
    }

    @Test func aNewConnectionThatStaysSilentIsReplaced() {
        var run = Run()
        _ = [run.take(.fellSilent), run.take(.connected)]
        let steps = [run.wait(), run.take(.peerResponded)]
        #expect(steps == [[.dial(attempt: 2, timeout: .seconds(2))], [.cancelDial]])
    }

    @Test(arguments: [true, false]) func onlyASessionInUseKeepsLookingForItsNode(isInUse: Bool) {
        var run = Run()
        run.plan.isInUse = isInUse
        var directives = run.take(.cut)
        for _ in 0..<3 { directives += run.take(.failed(.otherNode)) + run.wait() }
        #expect(directives.contains(.giveUp) != isInUse)
    }

    @Test func anEndedTunnelIsGivenUp() {
        var run = Run()
        _ = run.take(.cut)
        let directives = run.take(.failed(.final))
        #expect(directives == [.giveUp])
        #expect(run.plan.nextDue == nil)
    }
}
