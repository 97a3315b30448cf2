// SPDX-License-Identifier: MIT
// The steps of a node's shutdown and their times. No node: a few counts, and time in steps of 10 ms.

import PikoCore
import TestSupport
import Testing

@Suite struct DrainPlanTests {
    /// A node that shuts down, and the time of each step in milliseconds since the beginning.
    private struct Node {
        var plan: DrainPlan
        var counts: DrainCounts
        var now: UInt64 = 5_000
        var steps: [(step: DrainStep, at: UInt64)] = []

        init(grace: UInt64 = 60_000, _ counts: DrainCounts) {
            self.counts = counts
            plan = DrainPlan(grace: .milliseconds(grace), now: 5_000, arrivals: counts.arrivals)
        }

        /// Lets time pass until the last step or `limit`. `change` is called before each check, with the time since the
        /// beginning.
        mutating func run(until limit: UInt64 = 120_000, _ change: (inout DrainCounts, UInt64) -> Void = { _, _ in }) {
            while now - 5_000 <= limit, steps.last?.step != .end {
                change(&counts, now - 5_000)
                let due = plan.look(at: counts, now: .at(now))
                for step in due { steps.append((step, now - 5_000)) }
                if due.isEmpty { now += 10 }
            }
        }

        func time(of step: DrainStep) -> UInt64? { steps.first { $0.step == step }?.at }
        var order: [DrainStep] { steps.map(\.step) }
    }

    private static func counts(clients: Int = 0, listed: Int = 0, others: Int = 0) -> DrainCounts {
        var counts = DrainCounts()
        counts.arrivals = 77
        counts.clients = clients
        counts.earlier = clients
        counts.listed = listed
        counts.tunnels = listed
        counts.otherNodes = others
        return counts
    }

    @Test("drain: a single node without connections stops at once")
    func empty() {
        var node = Node(Self.counts())
        node.run()
        #expect(node.order == [.drain, .stopListening, .end])
        #expect(node.time(of: .end) == 0)
    }

    @Test("drain: the ports stay open for a second even if there are only tunnels")
    func tunnelsOnly() {
        var node = Node(Self.counts(listed: 3))
        node.run()
        #expect(node.time(of: .stopListening) == 1000)
        #expect(node.time(of: .end) == 1000)  // no other node, so no agent moves and no node is told
        #expect(!node.order.contains(.leave))
    }

    @Test("drain: an idle node in a cluster waits for the load balancer and tells the other nodes")
    func clusterEmpty() {
        var node = Node(Self.counts(others: 2))
        node.run { counts, time in counts.hasLeft = time >= 1200 }
        #expect(node.order == [.drain, .retireOriginals, .stopListening, .leave, .end])
        #expect(node.time(of: .leave) == 1000)
        #expect(node.time(of: .end) == 1200)
    }

    @Test("drain: the ports of a cluster node stay open while new clients connect, for up to half the grace period")
    func arrivals() {
        var node = Node(Self.counts(others: 1))
        node.run { counts, time in if time <= 3000 { counts.arrivals += 1 } }
        #expect(node.time(of: .stopListening) == 4000)
        var stubborn = Node(grace: 20_000, Self.counts(clients: 1, others: 1))
        stubborn.run { counts, _ in counts.arrivals += 1 }
        #expect(stubborn.time(of: .stopListening) == 10_000)
    }

    @Test("drain: a node whose clients no other node can serve listens until its last second", arguments: [0, 2])
    func irreplaceable(others: Int) {
        var node = Node(Self.counts(clients: 1, listed: 1, others: others))
        node.run()
        #expect(node.time(of: .drain) == (others == 0 ? 58_000 : 0))
        #expect(node.time(of: .stopListening) == 59_000)
        #expect(node.time(of: .end) == 60_000)
    }

    @Test("drain: a client that is accepted while the ports close is served")
    func lastClient() {
        var node = Node(Self.counts(listed: 1))
        node.run(until: 990)
        #expect(node.plan.look(at: node.counts, now: .at(node.now)) == [.stopListening])
        node.counts.clients = 1
        #expect(node.plan.look(at: node.counts, now: .at(node.now)).isEmpty)
    }

    @Test("drain: later work does not prolong the wait of a single server")
    func laterWork() {
        var node = Node(Self.counts(clients: 1, listed: 1))
        node.run { counts, time in
            counts.arrivals += 1
            counts.laterRequests = 1
            if time == 7000 { counts.earlier = 0 }
        }
        #expect(node.time(of: .stopListening) == 8000)
        #expect(node.time(of: .end) == 9000)
    }

    @Test("drain: a cluster node finishes later requests, but not later streams")
    func laterWorkInCluster() {
        var node = Node(Self.counts(others: 1))
        node.run { counts, time in
            counts.hasLeft = true
            (counts.clients, counts.laterRequests) = time < 5000 ? (2, 1) : (1, 0)
        }
        #expect(node.time(of: .end) == 5000)
    }

    @Test("drain: the ports stay open until the agents have moved, for up to 10 s")
    func moves() {
        var node = Node(Self.counts(listed: 4, others: 1))
        node.run { counts, time in
            counts.hasLeft = true
            if time == 2500 { counts.listed = 0 }
        }
        #expect(node.time(of: .retireOriginals) == 1000)
        #expect(node.time(of: .stopListening) == 2500)
        var stuck = Node(Self.counts(listed: 4, others: 1))
        stuck.run { counts, _ in counts.hasLeft = true }
        #expect(stuck.time(of: .stopListening) == 10_000)
        #expect(stuck.time(of: .end) == 10_000)
    }

    @Test("drain: agents that keep coming back do not delay the shutdown beyond the load balancer's time")
    func comeAgain() {
        var node = Node(Self.counts(listed: 4, others: 1))
        node.run { counts, time in
            counts.hasLeft = true
            if time >= 1500 { counts.stuck = 4 }
        }
        #expect(node.time(of: .stopListening) == 3000)
        var some = Node(Self.counts(listed: 4, others: 1))
        some.run { counts, time in
            counts.hasLeft = true
            counts.stuck = 3
            if time >= 5000 { counts.listed = 3 }
        }
        #expect(some.time(of: .stopListening) == 5000)
    }

    @Test("drain: in a large cluster the news has time to spread before the node stops")
    func spreads() {
        for (others, end) in [(1, UInt64(1000)), (3, 1000), (4, 1400), (9, 1400)] {
            var node = Node(Self.counts(others: others))
            node.run { counts, _ in counts.hasLeft = true }
            #expect(node.time(of: .leave) == 1000)
            #expect(node.time(of: .end) == end, "\(others)")
        }
    }

    @Test("drain: requests in progress finish before the other nodes are told and the tunnels close")
    func running() {
        var node = Node(Self.counts(clients: 5, listed: 1, others: 1))
        node.run { counts, time in
            if time >= 20 { counts.listed = 0 }
            if time == 7000 { counts.clients = 0 }
            counts.hasLeft = time >= 7100
        }
        #expect(node.time(of: .stopListening) == 1000)
        #expect(node.time(of: .leave) == 7000)
        #expect(node.time(of: .end) == 7100)
    }

    @Test("drain: nodes that do not confirm are waited for one second at most")
    func deafOthers() {
        var node = Node(Self.counts(others: 1))
        node.run()
        #expect(node.time(of: .end) == 2000)
    }

    @Test("drain: connections that never end are aborted after the grace period, once the other nodes know")
    func endless() {
        var node = Node(grace: 30_000, Self.counts(clients: 1, others: 1))
        node.run { counts, time in counts.hasLeft = time >= 29_100 }
        #expect(node.time(of: .leave) == 29_000)
        #expect(node.time(of: .end) == 30_000)
    }

    @Test("drain: the node stops as soon as the last client has gone after the others were told")
    func late() {
        var node = Node(grace: 30_000, Self.counts(clients: 1, others: 1))
        node.run { counts, time in
            counts.hasLeft = time >= 29_100
            if time >= 29_500 { counts.clients = 0 }
        }
        #expect(node.time(of: .end) == 29_500)
    }

    @Test("drain: a second signal stops the node at once", arguments: [UInt64(0), 500, 3000, 29_500])
    func urged(at time: UInt64) {
        var node = Node(grace: 30_000, Self.counts(clients: 1, listed: 1, others: 1))
        node.run { counts, now in counts.isUrged = now >= time }
        #expect(node.time(of: .end) == time)
        #expect(node.order.filter { $0 == .leave }.count == 1)
        #expect(node.order.filter { $0 == .stopListening }.count == 1)
    }

    @Test(
        "drain: every step happens once, in order, within the grace period",
        arguments: [UInt64(0), 1, 100, 1000, 2000, 5000, 60_000])
    func short(grace: UInt64) {
        for (clients, others) in [(0, 0), (0, 2), (3, 0), (3, 2)] {
            var node = Node(grace: grace, Self.counts(clients: clients, listed: 2, others: others))
            node.run { counts, _ in counts.arrivals += 1 }
            let end = node.time(of: .end)
            #expect(end != nil && end! < grace + 10)
            let expected: [DrainStep] = [.drain, .stopListening, .leave, .end]
            let order = node.order.filter { $0 != .retireOriginals }
            #expect(order == expected.filter { others > 0 || $0 != .leave })
            #expect(node.plan.look(at: node.counts, now: .at(node.now)).isEmpty)
        }
    }
}
