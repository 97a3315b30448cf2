// SPDX-License-Identifier: MIT
// When an agent dials, and which tunnels it closes. No sockets; the tests provide the time and the randomness.

import PikoCore
import TestSupport
import Testing

@testable import PikoClient

@Suite(.blocking) struct TunnelPlanTests {
    /// A plan with a clock. `random` is 1, so every wait has its maximum length.
    private struct Script {
        var plan: TunnelPlan
        var now: Deadline = 1_000_000
        var random = 1.0

        init(wanted: Int) { plan = TunnelPlan(wanted: wanted) }

        mutating func take(_ event: TunnelPlan.Event, after time: TimeAmount = 0) -> [TunnelPlan.Directive] {
            now += time
            return plan.handle(event, now: now, random: random)
        }

        mutating func start() { #expect(take(.started) == [.dial]) }

        /// Opens a tunnel and returns the directives that follow.
        mutating func connect(_ number: UInt32, _ node: String?, of nodes: Int, after time: TimeAmount = 0)
            -> [TunnelPlan.Directive]
        {
            take(.connected(number, AnsweringNode(id: node, nodes: nodes)), after: time)
        }
    }

    /// Two tunnels that have been open for a while, in a cluster of three nodes.
    private func settled() -> Script {
        var script = Script(wanted: 2)
        script.start()
        #expect(script.connect(1, "a", of: 3) == [.wait(1000)])
        #expect(script.take(.due, after: 1000) == [.dial])
        #expect(script.connect(2, "b", of: 3) == [])
        script.now += 60_000
        return script
    }

    @Test("plan: an agent that wants one tunnel keeps one")
    func one() {
        var script = Script(wanted: 1)
        script.start()
        #expect(script.connect(1, "a", of: 3) == [])
        #expect(script.plan.servingCount == 1)
    }

    @Test("plan: an agent in use redials within 2 s for half a minute", arguments: [true, false])
    func inUse(isInUse: Bool) {
        var script = Script(wanted: 1)
        script.plan.isInUse = isInUse
        script.start()
        _ = script.connect(1, "a", of: 1)

        var next = script.take(.ended(1), after: 600_000)
        let lostAt = script.now
        var longest: TimeAmount = 0
        while script.now - lostAt < 30_000, case .wait(let delay)? = next.last {
            longest = max(longest, delay)
            #expect(script.take(.due, after: delay) == [.dial])
            next = script.take(.failed)
        }
        #expect(longest == (isInUse ? 2_000 : 15_000) && next == [.wait(15_000)])
    }

    @Test("plan: a second tunnel is opened if the cluster has a second node")
    func second() {
        let script = settled()
        #expect(script.plan.servingCount == 2)
        #expect(script.plan.connectedNodes == ["a", "b"])
    }

    @Test("plan: one tunnel to a Piko 0.9 node is enough, and no second one is dialled")
    func original() {
        var script = Script(wanted: 2)
        script.start()
        #expect(script.connect(1, nil, of: 1) == [])
        #expect(script.plan.connectedNodes == [])
    }

    @Test("plan: a Piko 0.9 node counts as a different node from one that sends its ID")
    func mixed() {
        var script = Script(wanted: 2)
        script.start()
        #expect(script.connect(1, "a", of: 2) == [.wait(1000)])
        #expect(script.take(.due, after: 1000) == [.dial])
        #expect(script.connect(2, nil, of: 1) == [])
    }

    @Test("plan: while the cluster has one node, the agent looks for a second one at growing intervals")
    func single() {
        var script = Script(wanted: 2)
        script.start()
        var waits: [TimeAmount] = []
        var directives = script.connect(1, "a", of: 1)
        for _ in 0..<9 {
            guard case .wait(let wait)? = directives.first else { break }
            waits.append(wait)
            #expect(script.take(.due, after: wait) == [.dial])
            directives = script.take(.alreadyConnected(AnsweringNode(id: "a", nodes: 1)))
        }
        #expect(waits[..<4] == [15_000, 30_000, 60_000, 120_000] && waits[7...] == [1_800_000, 1_800_000])
        script.random = 0
        #expect(script.take(.due, after: 1_800_000) == [.dial])
        #expect(script.take(.failed) == [.wait(900_000)])  // even the shortest wait is half the maximum
    }

    @Test("plan: a node that joined the cluster is found at the next look")
    func grown() {
        var script = Script(wanted: 2)
        script.start()
        #expect(script.connect(1, "a", of: 1) == [.wait(15_000)])
        #expect(script.take(.due, after: 15_000) == [.dial])
        #expect(script.take(.alreadyConnected(AnsweringNode(id: "a", nodes: 3))) == [.wait(500)])
        #expect(script.take(.due, after: 500) == [.dial])
        #expect(script.connect(2, "c", of: 3) == [])
    }

    @Test("plan: a node that another listener has found is dialled at once, if another tunnel is wanted")
    func found() {
        var script = Script(wanted: 2)
        script.start()
        #expect(script.connect(1, "a", of: 1) == [.wait(15_000)])
        #expect(script.take(.nodeFound, after: 1000) == [.dial, .rest])
        #expect(script.connect(2, "b", of: 2) == [])
        #expect(script.take(.nodeFound) == [])
    }

    @Test(
        "plan: retries slow down if the balancer always chooses the same node"
    )
    func rotation() {
        var script = Script(wanted: 2)
        script.start()
        _ = script.connect(1, "a", of: 3)
        var waits: [TimeAmount] = []
        for _ in 0..<47 {
            #expect(script.take(.due, after: 1_800_000) == [.dial])
            guard case .wait(let wait)? = script.take(.alreadyConnected(AnsweringNode(id: "a", nodes: 3))).first else {
                continue
            }
            waits.append(wait)
        }
        #expect(waits[..<4] == [500, 1000, 2000, 4000])
        #expect(waits[4..<30].allSatisfy { $0 == 4000 })
        #expect(waits[30..<33] == [6000, 9000, 13_500])
        #expect(waits[45...] == [1_800_000, 1_800_000])
        #expect(script.take(.due, after: 1_800_000) == [.dial])
        #expect(script.take(.alreadyConnected(AnsweringNode(id: "a", nodes: 4))) == [.wait(500)])  // a node has joined
    }

    @Test("plan: a silent tunnel is replaced, and the new tunnel may go to the same node")
    func silent() {
        var script = Script(wanted: 1)
        script.start()
        _ = script.connect(1, "a", of: 1)
        #expect(script.take(.tunnel(1, .fellSilent), after: 60_000) == [.wait(Backoff.floor)])
        #expect(script.plan.servingCount == 0 && script.plan.connectedNodes.isEmpty)
        #expect(script.take(.due, after: Backoff.floor) == [.dial])
        #expect(script.connect(2, "a", of: 1) == [.wait(TunnelPlan.settledAfter)])
        #expect(script.take(.tunnel(1, .nodeResponded)) == [])
        #expect(script.take(.due, after: TunnelPlan.settledAfter) == [.release(1)])
    }

    @Test("plan: a silent tunnel that is heard again before the next dial is kept")
    func heard() {
        var script = Script(wanted: 1)
        script.start()
        _ = script.connect(1, "a", of: 1)
        _ = script.take(.tunnel(1, .fellSilent), after: 60_000)
        #expect(script.take(.tunnel(1, .nodeResponded)) == [.rest])
        #expect(script.plan.servingCount == 1 && script.plan.connectedNodes == ["a"])
    }

    @Test("plan: a silent tunnel that is heard again after a dial never serves again")
    func heardTooLate() {
        var script = Script(wanted: 1)
        script.start()
        _ = script.connect(1, "a", of: 1)
        _ = script.take(.tunnel(1, .fellSilent), after: 60_000)
        #expect(script.take(.due, after: Backoff.floor) == [.dial])
        _ = script.take(.failed, after: 10_000)
        _ = script.take(.tunnel(1, .nodeResponded))
        #expect(script.plan.servingCount == 0)
    }

    @Test("plan: a tunnel that resumes during a dial is replaced only if its node accepts that dial")
    func resumedDuringDial() {
        var script = Script(wanted: 2)
        script.start()
        _ = script.connect(1, "a", of: 1)
        #expect(script.take(.due, after: TunnelPlan.firstLook) == [.dial])
        _ = script.take(.tunnel(1, .fellSilent))
        _ = script.take(.tunnel(1, .nodeResponded))

        var refused = script
        _ = refused.take(.alreadyConnected(AnsweringNode(id: "a", nodes: 1)))
        #expect(refused.plan[1]?.isServing == true)

        _ = script.connect(2, "a", of: 1)
        #expect(script.plan.servingCount == 1)
        #expect(script.take(.due, after: TunnelPlan.settledAfter).contains(.release(1)))
    }

    @Test("plan: a lost tunnel is redialled with exponential backoff up to 15 s if it was the only one")
    func lostOnly() {
        var script = Script(wanted: 1)
        script.start()
        _ = script.connect(1, "a", of: 1)
        #expect(script.take(.ended(1), after: 60_000) == [.wait(100)])
        var waits: [TimeAmount] = []
        for _ in 0..<9 {
            #expect(script.take(.due, after: 20_000) == [.dial])
            guard case .wait(let wait)? = script.take(.failed).first else { continue }
            waits.append(wait)
        }
        #expect(waits == [200, 400, 800, 1600, 3200, 6400, 12_800, 15_000, 15_000])
    }

    @Test("plan: the wait grows to 2 s only while TCP connections wait for their forwards")
    func missed() {
        var script = Script(wanted: 1)
        script.start()
        _ = script.connect(1, "a", of: 3)
        script.plan.isMissed = true
        #expect(script.take(.ended(1), after: 60_000) == [.wait(100)])
        var waits: [TimeAmount] = []
        for _ in 0..<6 {
            #expect(script.take(.due, after: waits.last ?? 100) == [.dial])
            guard case .wait(let wait)? = script.take(.failed).first else { continue }
            waits.append(wait)
        }
        #expect(waits == [200, 400, 800, 1600, 2000, 2000])
    }

    @Test("plan: with full jitter a wait can be zero")
    func jitter() {
        var script = Script(wanted: 1)
        script.random = 0
        script.start()
        _ = script.connect(1, "a", of: 1)
        #expect(script.take(.ended(1), after: 60_000) == [.wait(0)])
    }

    @Test("plan: a tunnel that is lost right after it opened counts as a failure")
    func flapping() {
        var script = Script(wanted: 1)
        script.start()
        var waits: [TimeAmount] = []
        for number in UInt32(1)...6 {
            #expect(script.connect(number, "a", of: 1) == [])
            guard case .wait(let wait)? = script.take(.ended(number), after: 10).first else { continue }
            waits.append(wait)
            #expect(script.take(.due, after: wait) == [.dial])
        }
        #expect(waits == [100, 200, 400, 800, 1600, 3200])
    }

    @Test("plan: a lost tunnel is redialled within a second while another one is open")
    func lostOne() {
        var script = settled()
        #expect(script.take(.ended(1)) == [.wait(1000)])
        #expect(script.plan.connectedNodes == ["b"])
        #expect(script.take(.due, after: 1000) == [.dial])
        #expect(script.connect(3, "c", of: 2) == [])
    }

    @Test("plan: losing the last tunnel shortens the wait that is already running")
    func lostBoth() {
        var script = settled()
        #expect(script.take(.ended(1)) == [.wait(1000)])
        #expect(script.take(.ended(2), after: 10) == [.wait(100)])
        #expect(script.take(.due, after: 100) == [.dial])
    }

    @Test("plan: a tunnel that was told to move is closed only after its replacement has opened")
    func moves() {
        var script = Script(wanted: 1)
        script.start()
        _ = script.connect(1, "a", of: 3)
        #expect(script.take(.tunnel(1, .toldToGo(nodeLeaves: true)), after: 60_000) == [.wait(100)])
        #expect(script.take(.tunnel(1, .toldToGo(nodeLeaves: true))) == [])  // a repeated request changes nothing
        #expect(script.take(.due, after: 100) == [.dial])
        #expect(script.plan.connectedNodes == ["a"])
        #expect(script.connect(2, "b", of: 3) == [.wait(1000)])  // until the cluster knows about the new tunnel
        #expect(script.take(.due, after: 1000) == [.release(1)])
        #expect(script.plan.connectedNodes == ["a", "b"])  // its streams continue there
        #expect(script.take(.ended(1), after: 5000) == [])
        #expect(script.plan.servingCount == 1)
    }

    @Test("plan: without another tunnel, retries are fast for ten seconds and then back off as usual")
    func hurry() {
        var script = Script(wanted: 1)
        script.start()
        _ = script.connect(1, "a", of: 3)
        var waits = [script.take(.tunnel(1, .toldToGo(nodeLeaves: true)), after: 60_000)]
        for _ in 0..<9 {
            #expect(script.take(.due, after: 500) == [.dial])
            waits.append(script.take(.failed))
        }
        #expect(waits[..<3] == [[.wait(100)], [.wait(200)], [.wait(400)]])
        #expect(waits[3...].allSatisfy { $0 == [.wait(500)] })
        #expect(script.take(.due, after: 10_000) == [.dial])
        #expect(script.take(.failed) == [.wait(15_000)])
    }

    @Test("plan: if one of two tunnels is told to move, it is replaced without haste and then closed")
    func movesOne() {
        var script = settled()
        #expect(script.take(.tunnel(2, .toldToGo(nodeLeaves: true))) == [.wait(1000)])
        #expect(script.take(.due, after: 1000) == [.dial, .wait(2000)])  // then it is closed, replaced or not
        #expect(script.take(.alreadyConnected(AnsweringNode(id: "a", nodes: 3))) == [.wait(500)])
        #expect(script.take(.due, after: 500) == [.dial, .wait(1500)])
        #expect(script.connect(3, "c", of: 3) == [.wait(1000)])
        #expect(script.take(.due, after: 1000) == [.release(2)])
    }

    /// Two tunnels that have been open for a while, in a cluster of two nodes.
    private func pair() -> Script {
        var script = Script(wanted: 2)
        script.start()
        _ = script.connect(1, "a", of: 2)
        _ = script.take(.due, after: 1000)
        _ = script.connect(2, "b", of: 2)
        script.now += 60_000
        return script
    }

    @Test("plan: with two nodes, the tunnel to the leaving node is closed at once, since there is no other node")
    func noReplacement() {
        var script = pair()
        #expect(script.take(.tunnel(1, .toldToGo(nodeLeaves: true))) == [.release(1), .wait(15_000)])
        #expect(script.take(.ended(1), after: 2000) == [.wait(1000)])  // the node may be back
        #expect(script.take(.due, after: 1000) == [.dial])
        #expect(script.take(.alreadyConnected(AnsweringNode(id: "b", nodes: 1))) == [.wait(30_000)])
    }

    @Test("plan: a tunnel that an overloaded node wants to move stays if there is no other node")
    func staysWhereNobodyElseIs() {
        var script = pair()
        #expect(script.take(.tunnel(1, .toldToGo(nodeLeaves: false))) == [.wait(1000)])
        #expect(script.take(.due, after: 1000) == [.dial])
        #expect(script.take(.alreadyConnected(AnsweringNode(id: "b", nodes: 2)), after: 60_000) == [.wait(500)])
        #expect(script.plan.connectedNodes == ["a", "b"])
    }

    @Test("plan: a tunnel to a leaving node is closed after three seconds without a replacement if another is open")
    func noReplacementFound() {
        var script = settled()
        #expect(script.take(.tunnel(1, .toldToGo(nodeLeaves: true))) == [.wait(1000)])
        #expect(script.take(.due, after: 1000) == [.dial, .wait(2000)])
        #expect(script.take(.alreadyConnected(AnsweringNode(id: "b", nodes: 3)), after: 1500) == [])
        #expect(script.take(.due, after: 500).first == .release(1))
    }

    @Test("plan: the agent retries less often while its only node is leaving than once it is gone")
    func lone() {
        var script = Script(wanted: 1)
        script.start()
        _ = script.connect(1, "a", of: 1)
        var waits = [script.take(.tunnel(1, .toldToGo(nodeLeaves: true)), after: 60_000)]
        for _ in 0..<6 {
            guard case .wait(let wait)? = waits.last?.first else { break }
            #expect(script.take(.due, after: wait) == [.dial])
            waits.append(script.take(.failed))
        }
        #expect(waits == [100, 200, 400, 800, 1600, 3200, 4000].map { [.wait($0)] })
        #expect(script.take(.ended(1)) == [.wait(500)])
    }

    @Test("plan: if all tunnels are told to move at once, one is closed for each that opens")
    func movesAll() {
        var script = settled()
        #expect(script.take(.tunnel(1, .toldToGo(nodeLeaves: true))) == [.wait(1000)])
        #expect(script.take(.tunnel(2, .toldToGo(nodeLeaves: true))) == [.wait(100)])  // no other tunnel is left to serve
        #expect(script.take(.due, after: 100) == [.dial])
        #expect(script.connect(3, "c", of: 4) == [.wait(1000)])
        #expect(script.take(.due, after: 1000) == [.release(1), .dial, .wait(1900)])
        #expect(script.connect(4, "d", of: 4, after: 10) == [.wait(1000)])
        #expect(script.take(.ended(1), after: 400) == [])
        #expect(script.take(.due, after: 600) == [.release(2)])
    }

    @Test("plan: a replacement that is lost within its first second does not count")
    func unsettled() {
        var script = Script(wanted: 1)
        script.start()
        _ = script.connect(1, "a", of: 3)
        _ = script.take(.tunnel(1, .toldToGo(nodeLeaves: true)), after: 60_000)
        _ = script.take(.due, after: 100)
        #expect(script.connect(2, "b", of: 3) == [.wait(1000)])
        #expect(script.take(.ended(2), after: 500) == [.wait(200)])
        #expect(script.take(.due, after: 200) == [.dial])
        #expect(script.connect(3, "c", of: 3) == [.wait(1000)])
        #expect(script.take(.due, after: 1000) == [.release(1)])
    }

    @Test("plan: a leaving tunnel that is lost before it is replaced does not change the plan")
    func leavingDies() {
        var script = settled()
        #expect(script.take(.tunnel(1, .toldToGo(nodeLeaves: true))) == [.wait(1000)])
        #expect(script.take(.ended(1), after: 10) == [])
        #expect(script.take(.due, after: 990) == [.dial])
        #expect(script.connect(3, "c", of: 3) == [])
    }

    @Test("plan: there is never more than one dial at a time")
    func oneDial() {
        var script = settled()
        #expect(script.take(.ended(1)) == [.wait(1000)])
        #expect(script.take(.due, after: 1000) == [.dial])
        #expect(script.take(.ended(2)) == [])
        #expect(script.take(.due) == [])
        guard case .wait? = script.take(.failed).first else { Issue.record("no next try"); return }
    }

    @Test(
        "plan: 5000 agents that lose a node reconnect spread over 1 s, or over 100 ms if it was their only node"
    )
    func storm() {
        var generator = SystemRandomNumberGenerator()
        for (nodes, most) in [(1, TimeAmount.milliseconds(100)), (3, 1000)] {
            var waits: [TimeAmount] = []
            for _ in 0..<5000 {
                var script = Script(wanted: min(2, nodes))
                script.start()
                _ = script.connect(1, "a", of: nodes)
                if nodes > 1 {
                    _ = script.take(.due, after: 1000)
                    _ = script.connect(2, "b", of: nodes)
                }
                script.random = Double.random(in: 0...1, using: &generator)
                guard case .wait(let wait)? = script.take(.ended(1), after: 60_000).first else { continue }
                waits.append(wait)
            }
            #expect(waits.count == 5000 && waits.allSatisfy { $0 <= most })
            for tenth in 0..<10 {
                let range = most / 10 * UInt64(tenth)..<most / 10 * UInt64(tenth + 1)
                #expect(waits.count { range.contains($0) } > 350, "\(range)")
            }
        }
    }
}

@Suite(.blocking) struct NodeReachTests {
    @Test func reportsOneNodeOnlyUntilASecondIsReached() {
        var plan = TunnelPlan(wanted: 2)
        let node = AnsweringNode(id: "a", nodes: 3)
        _ = plan.handle(.connected(1, node), now: 0, random: 0)
        for _ in 0..<TunnelPlan.reportedRotations {
            #expect(plan.reach == .enoughNodes)
            _ = plan.handle(.alreadyConnected(node), now: 0, random: 0)
        }
        #expect(plan.reach == .oneNodeOnly)
        _ = plan.handle(.connected(2, AnsweringNode(id: "b", nodes: 3)), now: 0, random: 0)
        #expect(plan.reach == .enoughNodes)
    }
}
