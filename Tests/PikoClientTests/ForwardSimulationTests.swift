// SPDX-License-Identifier: MIT
// A forward's two state machines together, with up to 1,000 sessions in virtual time.

import PikoCore
import PikoEngine
import TestSupport
import Testing

@testable import PikoClient

@Suite(.blocking) struct ForwardSimulationTests {
    private func pool(of count: Int, prepare: (SimulatedForward) -> Void = { _ in }) -> SimulatedForward {
        let forward = SimulatedForward(seed: 1)
        prepare(forward)
        for _ in 0..<count { forward.connect() }
        forward.advance(.seconds(5))
        #expect(forward.working.count == count)
        return forward
    }

    /// `PIKO_SEED` repeats one run, and `RUNS` sets their number.
    @Test func randomFaults() {
        let chosen = (Environment["PIKO_SEED"] ?? Environment["SEED"]).flatMap { UInt64($0) }
        let first = chosen ?? 1
        let last = first + (Environment["RUNS"].flatMap { UInt64($0) } ?? (chosen == nil ? 60 : 1)) - 1
        print("forward simulation: seeds \(first) to \(last)")
        for seed in first...last { play(seed: seed) }
    }

    @Test(arguments: 1...20 as ClosedRange<UInt64>)
    func hiccupsFailNoSession(seed: UInt64) {
        var random = SeededRandomGenerator(seed: ~seed)
        let forward = SimulatedForward(seed: seed)
        defer { forward.shutDown() }
        forward.agents = seed % 2 == 0 ? ["a", "b"] : ["a"]
        forward.serverShares = seed % 5 != 0

        for index in 0..<100 {
            let start: TimeAmount = .random(in: .zero ... .seconds(20), using: &random)
            forward.after(start) { forward.connect(sendsEarlyBytes: index % 2 == 0) }
        }
        for _ in 0..<3 {
            forward.advance(.random(in: .seconds(1) ... .seconds(5), using: &random))
            forward.suffer(.stall, for: .seconds(3))
        }
        forward.advance(.seconds(15))
        #expect(forward.working.count == 100)
        #expect(forward.sessions.allSatisfy { $0.opens == 1 && $0.ticketsWithFirstBytes.count <= 1 })
    }

    private func play(seed: UInt64) {
        var random = SeededRandomGenerator(seed: ~seed)
        func time(upTo limit: TimeAmount) -> TimeAmount { .random(in: .zero...limit, using: &random) }
        func oneIn(_ count: Int) -> Bool { Int.random(in: 0..<count, using: &random) == 0 }

        let forward = SimulatedForward(seed: seed)
        defer { forward.shutDown() }
        let count = seed % 20 == 0 ? 1000 : [1, 2, 10, 100].randomElement(using: &random)!
        forward.agents = oneIn(3) ? ["a", "b"] : ["a"]
        forward.serverShares = !oneIn(4)
        forward.allowsMoves = !oneIn(3)
        forward.latency = time(upTo: .milliseconds(150))
        // The handshakes of a large pool with an older server must fit into the timeouts.
        let mayBeSlow = forward.serverShares || count <= 10
        forward.handshake = time(upTo: mayBeSlow && oneIn(3) ? .seconds(4) : .milliseconds(300))

        let began = forward.now
        for _ in 0..<count { forward.connect(sendsEarlyBytes: oneIn(2)) }
        forward.advance(.seconds(20))
        #expect(forward.working.count == count, "PIKO_SEED=\(seed)")

        let faults = 4
        var refusable = 0
        for _ in 0..<faults {
            // Some of this is in flight when the fault begins.
            for _ in 0..<min(count, 10) {
                let other = forward.sessions.randomElement(using: &random)!
                let closes = oneIn(4)
                let span: TimeAmount = oneIn(2) ? .seconds(1) : .seconds(10)
                forward.after(time(upTo: span)) { forward.connect(sendsEarlyBytes: true) }
                forward.after(time(upTo: span)) { closes ? forward.close(other) : forward.beginTransfer(other) }
                refusable += closes ? 2 : 1
            }
            forward.advance(.seconds(1))
            forward.suffer(
                SimulatedForward.Fault.allCases.randomElement(using: &random)!, for: time(upTo: .seconds(15)))
            forward.advance(time(upTo: oneIn(2) ? .seconds(1) : .seconds(8)))
        }
        let seconds = Int((forward.now - began).wholeSeconds)
        forward.advance(.seconds(45))

        let sessions = forward.sessions
        #expect(sessions.count { $0.wasAborted } == 0, "PIKO_SEED=\(seed)")
        #expect(forward.working.count == sessions.count { $0.outcomes.isEmpty }, "PIKO_SEED=\(seed)")
        let ownSockets = forward.serverShares ? 0 : sessions.count * (faults + 2)
        #expect(forward.dials <= 2 * seconds + refusable + ownSockets, "PIKO_SEED=\(seed)")

        for session in sessions { forward.close(session) }
        #expect(sessions.count { $0.outcomes.count != 1 || $0.opens > 1 } == 0, "PIKO_SEED=\(seed)")
        #expect(sessions.count { $0.ticketsWithFirstBytes.count > 1 } == 0, "PIKO_SEED=\(seed)")
    }

    @Test(
        arguments: [SimulatedForward.Fault.cut, .noBackend, .blackHole, .agentsOffline, .tokenExpired], [true, false])
    func anOutageCostsAPoolAsManyDialsAsOneSession(fault: SimulatedForward.Fault, serverShares: Bool) {
        let dials = [1, 1000].map { count in
            let forward = pool(of: count) { $0.serverShares = serverShares }
            defer { forward.shutDown() }
            let before = (dials: forward.dials, streams: forward.streams)
            forward.suffer(fault, for: .seconds(12))
            let during = forward.dials - before.dials
            #expect(forward.streams - before.streams < 100)

            forward.advance(.seconds(8))
            #expect(forward.working.count == count)
            #expect(!serverShares || forward.dials - before.dials <= during + 1)
            return during
        }
        // The jitter of the backoff differs.
        #expect(dials[1] <= dials[0] + 3 && dials[0] <= 20, "\(dials)")
    }

    @Test func aPoolOpensIfTheHandshakeTakesLongerThanTheFirstTimeout() {
        let forward = pool(of: 0) { $0.handshake = .seconds(6) }
        defer { forward.shutDown() }
        for _ in 0..<100 { forward.connect() }
        forward.advance(.seconds(12))
        #expect(forward.working.count == 99)

        // The first dial had two hedges. The last dial carries its session's request, so it runs to its end.
        forward.advance(.seconds(4))
        #expect(forward.working.count == 100 && forward.dials == 5)
    }

    @Test(arguments: [1, 2])
    func aDialToAFrozenNodeDelaysAPoolByASecond(frozen: Int) {
        let forward = pool(of: 0) { $0.frozenDials = frozen }
        defer { forward.shutDown() }
        let delay = TimeAmount.seconds(UInt64(frozen))
        for _ in 0..<100 { forward.connect() }
        forward.advance(delay + .milliseconds(500))
        #expect(forward.working.count == 100 - frozen && forward.dials == frozen + 1)

        for _ in 0..<2 {
            forward.advance(.seconds(5))
            forward.suffer(.cut, for: .seconds(3))
            forward.frozenDials = frozen
            // The backoff takes up to a second.
            forward.advance(delay + .milliseconds(1600))
            #expect(forward.working.count == 100)
        }
    }

    @Test func anOfflineAgentDoesNotDelayTheSessionsOfAnother() {
        let forward = pool(of: 200) { $0.agents = ["a", "b"] }
        defer { forward.shutDown() }
        forward.suffer(.cut, for: .seconds(3))
        forward.suffer(.firstAgentOffline, for: .seconds(3))
        #expect(forward.working.map(\.id) == forward.sessions.filter { $0.listener == "b" }.map(\.id))
    }

    @Test func refusedSessionsShareOneReplacementAndOpenOnesStay() {
        let forward = pool(of: 1)
        defer { forward.shutDown() }
        let old = forward.sessions[0].transport?.shared
        for index: UInt64 in 0..<40 { forward.after(.milliseconds(index * 20)) { forward.connect() } }
        forward.suffer(.partition, for: .seconds(2))
        #expect(forward.working.count == 41 && forward.dials == 2)
        #expect(forward.sessions.filter { $0.transport?.shared == old }.map(\.id) == [0])
    }

    @Test(arguments: [0, 1])
    func theClientsOfAnOfflineEndpointFailQuicklyWithFewDials(earlier: Int) {
        let forward = pool(of: earlier)
        defer { forward.shutDown() }
        for session in forward.sessions { forward.close(session) }
        for index: UInt64 in 0..<500 {
            forward.after(.milliseconds(index * 20)) {
                let session = forward.connect()
                forward.after(.milliseconds(1500)) { #expect(session.outcomes == [.notOpened]) }
            }
        }
        forward.suffer(.agentsOffline, for: .seconds(12))
        #expect(forward.dials <= 20)
    }

    @Test(arguments: [0, 1])
    func fewClientsThatGaveUpInAnOutageReachTheService(earlier: Int) {
        let forward = pool(of: earlier)
        defer { forward.shutDown() }
        for index: UInt64 in 0..<390 {
            forward.after(.milliseconds(index * 30)) {
                let session = forward.connect()
                forward.after(.milliseconds(100)) { forward.abandon(session) }
            }
        }
        forward.suffer(.stall, for: .seconds(12))
        forward.advance(.seconds(10))
        #expect(forward.sessions.count { $0.serviceConnections > 0 } <= (earlier == 0 ? 1 : 40))
    }

    @Test func clientsThatSendNothingAreServedOnAHealthyPath() {
        let forward = pool(of: 0)
        defer { forward.shutDown() }
        for _ in 0..<10 { forward.abandon(forward.connect()) }
        forward.advance(.seconds(1))
        #expect(forward.working.count == 10)
    }

    @Test(arguments: [true, false])
    func movesArePacedAndNotPermanent(allowsMoves: Bool) {
        let forward = pool(of: 100) { $0.allowsMoves = allowsMoves }
        defer { forward.shutDown() }
        for session in forward.sessions { forward.beginTransfer(session) }
        #expect(forward.moves == 16)
        forward.advance(.seconds(3))
        #expect(forward.working.count { ($0.transport?.shared == nil) == allowsMoves } == 100)

        forward.suffer(.cut, for: .seconds(1))
        forward.advance(.seconds(3))
        #expect(forward.working.count { $0.transport?.shared != nil } == 100)
    }

    @Test func aMoveMayTakeLongerThanAResumption() {
        let forward = pool(of: 1)
        defer { forward.shutDown() }
        forward.handshake = .seconds(8)
        forward.beginTransfer(forward.sessions[0])
        forward.advance(.seconds(10))
        #expect(forward.working.map { $0.transport?.shared } == [nil] && forward.moves == 1)
    }

    @Test func sessionsEndIfThePathReturnsTooLate() {
        let forward = pool(of: 100)
        defer { forward.shutDown() }
        forward.suffer(.cut, for: .seconds(125))
        #expect(forward.sessions.count { $0.wasAborted && $0.outcomes == [.closed] } == 100)
        #expect(forward.dials < 160)
    }
}
