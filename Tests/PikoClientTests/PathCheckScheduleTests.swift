// SPDX-License-Identifier: MIT
// Which tunnels an agent pings, and for how long after its last use.

import PikoClient
import PikoCore
import TestSupport
import Testing

@Suite struct PathCheckScheduleTests {
    private func loops(_ tunnels: Int..., wasUsed: Bool = false) -> [PathCheckSchedule.LoopActivity] {
        tunnels.map { PathCheckSchedule.LoopActivity(tunnels: $0, wasUsed: wasUsed) }
    }

    @Test func theTunnelsOfAllLoopsTakeTurns() {
        var schedule = PathCheckSchedule()
        _ = schedule.recordUse(now: 0)
        let actions = (0..<3).map { _ in schedule.intervalDidPass(loops: loops(2, 0, 1), now: 7_000) }
        #expect(actions == [.ping(loop: 0, tunnel: 1), .ping(loop: 2, tunnel: 0), .ping(loop: 0, tunnel: 0)])
        #expect(schedule.intervalDidPass(loops: loops(0), now: 14_000) == .wait)
    }

    @Test func pingsEndAnHourAfterTheLastUseAndBeginWithTheNext() {
        var schedule = PathCheckSchedule()
        #expect([schedule.recordUse(now: 0), schedule.recordUse(now: 1)] == [true, false])
        #expect(schedule.intervalDidPass(loops: loops(1, wasUsed: true), now: 4_000_000) != .stop)
        #expect(schedule.intervalDidPass(loops: loops(1), now: 7_599_000) != .stop)
        #expect(schedule.intervalDidPass(loops: loops(1), now: 7_600_000) == .stop)
        #expect(schedule.recordUse(now: 8_000_000) == true)
    }

    @Test func theFailuresThatACheckFindsCauseNoOtherCheck() {
        var schedule = PathCheckSchedule()
        #expect(schedule.pathDidFail(.broken, listeners: 2, now: 0) == false)
        #expect(schedule.pathDidFail(.silent, listeners: 2, now: 0) == true)
        #expect(schedule.pathDidFail(.silent, listeners: 2, now: 2_100) == false)
        _ = schedule.recordUse(now: 5_000)
        #expect(schedule.pathDidFail(.broken, listeners: 2, now: 5_000) == true)
    }
}
