// SPDX-License-Identifier: MIT
// The life of one tunnel, together with the plan of its listener, in virtual time.

import PikoCore
import TestSupport
import Testing

@testable import PikoClient

struct TunnelStateMachineTests {
    /// A second shell around the plan and its first tunnel. A dial opens a tunnel to another node after 50 ms.
    private struct Listener {
        private(set) var plan = TunnelPlan(wanted: 1)
        private(set) var log: [String] = []
        private var now: Deadline = 0
        private var timers: [String: Deadline] = [:]

        init() {
            take(.connected(1, AnsweringNode(id: "a", nodes: 2)))
            now = 10_000
        }

        mutating func take(_ event: TunnelPlan.Event) {
            for directive in plan.handle(event, now: now, random: 1) {
                switch directive {
                case .dial: timers["dial"] = now + 50
                case .wait(let delay): timers["plan"] = now + delay
                case .rest: timers["plan"] = nil
                case .release: timers["tunnel"] = now + FailoverTiming.gossipSpread
                }
            }
        }

        var life: TunnelStateMachine { plan[1]! }

        mutating func handle(_ events: TunnelStateMachine.Event...) { for event in events { take(.tunnel(1, event)) } }

        mutating func advance(by time: TimeAmount) {
            let end = now + time
            while let (name, deadline) = timers.min(by: { $0.value < $1.value }), deadline <= end {
                now = deadline
                timers[name] = nil
                switch name {
                case "plan": take(.due)
                case "tunnel":
                    record("go away")
                    handle(.goAwayWasSent)
                default:
                    record("successor")
                    take(.connected(2, AnsweringNode(id: "b", nodes: 2)))
                }
            }
            now = end
        }

        private mutating func record(_ text: String) { log.append("\((now - Deadline(10_000)).milliseconds) \(text)") }
    }

    @Test func aMovedTunnelServesUntilGossipHasSpreadItsSuccessor() {
        var listener = Listener()
        listener.handle(.toldToGo(nodeLeaves: false))
        listener.advance(by: 2_149)
        #expect(listener.life.drain == .notStarted && !listener.life.isEndExpected)

        listener.advance(by: 1)
        #expect(listener.log == ["150 successor", "2150 go away"])
        #expect(listener.life.drain == .started && listener.life.isEndExpected)

        listener.handle(.goAwayWasRead)
        #expect(listener.life.drain == .finished && listener.life.isEndExpected)
    }

    @Test func aQuickResumptionCostsNothing() {
        var listener = Listener()
        for _ in 0..<2 {
            listener.handle(.connectionWasCut, .fellSilent)
            listener.advance(by: 200)
            listener.handle(.nodeResponded)
            listener.advance(by: 60_000)
        }
        #expect(listener.log.isEmpty && listener.life.isServing && !listener.life.isEndExpected)
    }

    @Test func onlyTheFirstSlowResumptionIsAFailure() {
        var listener = Listener()
        for wasReported in [false, true] {
            listener.handle(.connectionWasCut)
            listener.advance(by: 500)
            #expect(listener.life.isEndExpected == wasReported)
            listener.handle(.resumptionFellShort(isIndirect: false))
        }
        listener.advance(by: 60_000)
        #expect(listener.log == ["650 successor", "2650 go away"])
    }

    @Test func aSilentTunnelServesAgainIfItsNodeRespondsBeforeTheDial() {
        var listener = Listener()
        listener.handle(.fellSilent)
        listener.advance(by: 99)
        listener.handle(.nodeResponded)
        listener.advance(by: 60_000)
        #expect(listener.log.isEmpty && listener.life.isServing && listener.life.path == .suspect)
    }

    @Test func aTunnelThroughAnotherNodeNeverServesAgain() {
        var listener = Listener()
        listener.handle(.connectionWasCut, .resumptionFellShort(isIndirect: true), .fellSilent, .nodeResponded)
        listener.advance(by: 60_000)
        #expect(listener.log == ["150 successor", "2150 go away"])
    }

    @Test func aNewTokenReplacesATunnelThatIsResuming() {
        var listener = Listener()
        listener.handle(.connectionWasCut, .tokenWasReplaced)
        #expect(listener.life.isResuming && listener.life.isEndExpected)

        listener.advance(by: 60_000)
        #expect(listener.log == ["150 successor", "2150 go away"])
    }
}
