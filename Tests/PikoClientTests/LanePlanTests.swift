// SPDX-License-Identifier: MIT
// How many lanes a tunnel dials at once, and when it pauses.

import PikoCore
import TestSupport
import Testing

@testable import PikoClient

struct LanePlanTests {
    @Test func dialsEachMissingLaneOnce() {
        var plan = LanePlan(nodes: 1)
        #expect([3, 3, 4].map { plan.dials(missing: $0, now: 0) } == [3, 0, 1])
    }

    @Test func dialsMoreBehindABalancerButNotForAnotherAddress() {
        for (isBalanced, expected) in [(false, 1), (true, 6)] {
            var plan = LanePlan(nodes: 1)
            _ = plan.dials(missing: 1, now: 0)
            plan.dialDidEnd(.otherNode(nodes: 3, isBalanced: isBalanced), now: 0, random: 0)
            #expect(plan.dials(missing: 1, now: 0) == expected)
        }
        var large = LanePlan(nodes: 100)
        #expect(large.dials(missing: 16, now: 0) == LanePlan.maxDials)
    }

    @Test func pausesIfTheBalancerNeverPicksTheNode() {
        var plan = LanePlan(nodes: 3)
        var total = 0
        while let count = plan.dials(missing: 1, now: 0), total < 100 {
            total += count
            for _ in 0..<count { plan.dialDidEnd(.otherNode(nodes: 3, isBalanced: true), now: 0, random: 0) }
        }
        #expect(total == 24)
    }

    @Test func pausesLongerEachTimeThatLanesBreak() {
        var plan = LanePlan(nodes: 1)
        var now: UInt64 = 0
        for pause: UInt64 in [1000, 2000, 4000] {
            for _ in 0..<8 { plan.laneDidBreak(now: .at(now)) }
            now += pause
            #expect([now - 1, now].map { plan.dials(missing: 1, now: .at($0)) } == [nil, 1])
            plan.dialDidEnd(.opened, now: .at(now), random: 0)
        }
    }

    @Test func triesOneDialAfterAFailureAndAllAfterASuccess() {
        var plan = LanePlan(nodes: 1)
        _ = plan.dials(missing: 1, now: 0)
        plan.dialDidEnd(.failed, now: 0, random: 1)
        #expect(([1999, 2000] as [UInt64]).map { plan.dials(missing: 8, now: .at($0)) } == [nil, 1])
        plan.dialDidEnd(.opened, now: 2100, random: 1)
        #expect(plan.dials(missing: 7, now: 2100) == 7)
    }
}
