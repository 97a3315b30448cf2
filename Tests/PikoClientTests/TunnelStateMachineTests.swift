// SPDX-License-Identifier: MIT
// The life of one tunnel, together with the plan of its listener, in virtual time.

import PikoCore
import TestSupport
import Testing

@testable import PikoClient

struct TunnelStateMachineTests {
    /// A second shell around the plan and its first tunnel. A dial opens a tunnel to another node after 50 ms.
    private struct Listener {
        var life = TunnelStateMachine()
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
                case .release: handle { [now] in $0.released(now: now) }
                }
            }
        }

        mutating func handle(_ event: (inout TunnelStateMachine) -> TunnelStateMachine.Action) {
            switch event(&life) {
            case .none: break
            case .wait(let deadline): timers["tunnel"] = deadline
            case .sendGoAway: record("go away")
            case .restore: take(.recordSighting(1))
            case .replace(let cause):
                record("\(cause)")
                take(.fellSilent(1))
            }
        }

        mutating func advance(by time: TimeAmount) {
            let end = now + time
            while let (name, deadline) = timers.min(by: { $0.value < $1.value }), deadline <= end {
                now = deadline
                timers[name] = nil
                switch name {
                case "plan": take(.due)
                case "tunnel": handle { $0.drain() }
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
        listener.take(.toldToGo(1, nodeLeaves: false))
        listener.advance(by: 2_149)
        #expect(!listener.life.isDraining && !listener.life.isEndExpected)

        listener.advance(by: 1)
        #expect(listener.log == ["150 successor", "2150 go away"])
        #expect(listener.life.isDraining && listener.life.isEndExpected)

        listener.life.drainDidFinish()
        #expect(listener.life.drain() == .none)
        #expect(!listener.life.isDraining && listener.life.isEndExpected)
    }

    @Test func aStopDoesNotWaitForGossip() {
        var listener = Listener()
        listener.take(.toldToGo(1, nodeLeaves: false))
        listener.advance(by: 1_500)
        listener.handle { $0.drain() }
        listener.advance(by: 60_000)
        #expect(listener.log == ["150 successor", "1500 go away"])
    }

    @Test func aQuickResumptionCostsNothing() {
        var listener = Listener()
        for _ in 0..<2 {
            listener.life.connectionWasCut()
            listener.handle { $0.fellSilent() }
            listener.advance(by: 200)
            listener.handle { $0.nodeResponded() }
            listener.advance(by: 60_000)
        }
        #expect(listener.log.isEmpty && listener.plan.isServing(1) && !listener.life.isEndExpected)
    }

    @Test func aSlowResumptionIsReportedOnce() {
        var listener = Listener()
        for _ in 0..<2 {
            listener.life.connectionWasCut()
            listener.advance(by: 500)
            listener.handle { $0.resumptionFellShort(isIndirect: false) }
        }
        listener.advance(by: 60_000)
        #expect(listener.log == ["500 cut", "650 successor", "1000 expected", "2650 go away"])
    }

    @Test func aSilentTunnelServesAgainIfItsNodeRespondsBeforeTheDial() {
        var listener = Listener()
        listener.handle { $0.fellSilent() }
        listener.advance(by: 99)
        listener.handle { $0.nodeResponded() }
        listener.advance(by: 60_000)
        #expect(listener.log == ["0 silence"] && listener.plan.isServing(1))
        #expect(listener.life.nodeResponded() == .restore(wasSuspect: true))
    }

    @Test func aTunnelThroughAnotherNodeNeverServesAgain() {
        var listener = Listener()
        listener.life.connectionWasCut()
        listener.handle { $0.resumptionFellShort(isIndirect: true) }
        listener.handle { $0.fellSilent() }
        listener.handle { $0.nodeResponded() }
        listener.advance(by: 60_000)
        #expect(listener.log == ["0 expected", "0 silence", "150 successor", "2150 go away"])
    }

    @Test func neitherANewTokenNorTheCutOfADrainingTunnelIsAFailure() {
        var renewed = TunnelStateMachine()
        renewed.connectionWasCut()
        #expect(renewed.tokenWasReplaced() == .replace(.expected))
        #expect(renewed.fellSilent() == .none)
        #expect(renewed.isEndExpected)

        var draining = TunnelStateMachine()
        #expect(draining.drain() == .sendGoAway)
        #expect(draining.resumptionFellShort(isIndirect: false) == .replace(.expected))
    }
}
