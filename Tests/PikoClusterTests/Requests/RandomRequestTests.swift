// SPDX-License-Identifier: MIT
// Random scenarios for `RequestSimulation`. A scenario is an endpoint with its agents, their faults and its requests.
// Gossip costs most, so the scenarios of a seed share one cluster and the faults of its nodes.
// PIKO_SCENARIOS=100000 runs more of them, and PIKO_SEED=7 repeats one seed.

import Foundation
import TestSupport
import Testing

@testable import PikoCore

extension RequestSimulation {
    private static let faultTimes: ClosedRange<UInt64> = 7_000...13_000

    /// The first seeds are small, so that a short run has many clusters.
    static func scenarioCount(of seed: UInt64) -> Int { seed < 100 ? 10 : 50 }

    static func random(seed: UInt64) -> RequestSimulation {
        var network = SimulatedCluster.Network()
        if seed % 3 == 0 { network = .init(loss: 0.05, delay: 1...200) }
        let simulation = RequestSimulation(
            nodes: Int(seed % 10) + 1, loops: Int(seed % 17 % 16) + 1, seed: seed, network: network)
        simulation.balancesAcrossCluster = simulation.oneIn(4)
        for _ in 0..<simulation.index(below: 4) { simulation.addNodeFault() }
        for number in 0..<scenarioCount(of: seed) { simulation.addScenario("e\(number)") }
        return simulation
    }

    /// Two pauses or losses of up to 3 s, under requests that take as long.
    static func withHiccups(seed: UInt64) -> RequestSimulation {
        let network = seed % 3 == 0 ? SimulatedCluster.Network(loss: 0.03, delay: 1...50) : .init()
        let simulation = RequestSimulation(
            nodes: Int(seed % 4) + 2, loops: Int(seed % 17 % 16) + 1, seed: seed, network: network, gossipInterval: 100)
        simulation.addHiccups(at: [10_000, 18_000])
        return simulation
    }

    /// Paths that stall for a few seconds, while agents dial for their second tunnel.
    static func withStalls(seed: UInt64) -> RequestSimulation {
        let simulation = RequestSimulation(nodes: Int(seed % 2) + 1, seed: seed)
        for number in 0..<20 {
            let agent = SimulatedAgent(of: "e\(number)", in: simulation).start()
            let time = simulation.number(6_000...15_000)
            simulation.at(time) { [unowned simulation] in
                agent.openTunnels.first?.dropPackets(
                    for: simulation.number(3_000...6_000), noticedAfter: simulation.timeUntilSilence(isClient: true),
                    isNodePaused: simulation.oneIn(2))
            }
            SimulatedRequest(.get, to: agent.endpoint, at: time + simulation.number(0...6_000), in: simulation)
        }
        return simulation
    }

    /// One of the primary's tunnels closes just as requests arrive. The standby has a tunnel to each node.
    static func withClosingTunnels(seed: UInt64) -> RequestSimulation {
        let simulation = RequestSimulation(nodes: Int(seed % 2) + 2, loops: Int(seed % 17 % 16) + 1, seed: seed)
        let homes = Array(simulation.nodes.indices)
        let primary = SimulatedAgent(at: homes, in: simulation).start()
        let standby = SimulatedAgent(at: homes, in: simulation)
        standby.isStandby = true
        standby.start()

        let time = simulation.number(12_000...13_000)
        simulation.at(time) { [unowned simulation] in
            primary.openTunnels.randomElement(using: &simulation.random)?.close()
        }
        for entry in homes {
            for start in time - 1...time + 1 { SimulatedRequest(.get, via: entry, at: start, in: simulation) }
        }
        return simulation
    }

    /// The ingress crashes under a primary and a standby. With an even seed, the primary does not return.
    static func withIngressCrash(seed: UInt64) -> RequestSimulation {
        let simulation = RequestSimulation(nodes: Int(seed % 3) + 1, loops: Int(seed % 17 % 16) + 1, seed: seed)
        simulation.pingsIdleTunnels = true
        if seed % 4 == 0 { simulation.requestTimeout = simulation.number(1_500...4_000) }

        let primary = SimulatedAgent(in: simulation).start()
        // Each tunnel has a hold of its own, so two in a row could take up the whole timeout.
        let standby = SimulatedAgent(at: simulation.requestTimeout > 0 ? [0] : nil, in: simulation)
        standby.isStandby = true
        simulation.at(simulation.number(3_000...7_500)) { standby.start() }
        simulation.at(8_000) { [unowned simulation] in
            simulation.restartIngress(for: simulation.number(200...1_500), closingWithin: 100)
            if seed % 2 == 0 { primary.kill() }
        }

        // A POST that is sent into a dead tunnel fails.
        for start in Array(stride(from: UInt64(8_000), to: 8_100, by: 10)) + stride(from: 8_200, to: 13_000, by: 200) {
            let kind: SimulatedRequest.Kind = start > 8_100 && simulation.oneIn(2) ? .post : .get
            SimulatedRequest(kind, via: simulation.index(below: simulation.nodes.count), at: start, in: simulation)
        }
        return simulation
    }

    private func addHiccups(at times: [UInt64]) {
        balancesAcrossCluster = oneIn(4)
        for speaks in [ServiceProtocol.http, .tcp] {
            for _ in 0...index(below: 2) { SimulatedAgent(of: "\(speaks)", speaks: speaks, in: self).start() }
        }

        for time in times {
            at(time) { [self] in
                switch index(below: 3) {
                case 0: pause(index(below: nodes.count), for: 3_000)
                case 1: partition([index(below: nodes.count)], for: 2_000)
                default:
                    for tunnel in agents[index(below: agents.count)].openTunnels {
                        tunnel.dropPackets(for: 3_000, noticedAfter: timeUntilSilence(isClient: false))
                    }
                }
            }

            // It is the forward that retries a session with early bytes.
            for kind in SimulatedRequest.Kind.allCases where kind != .sessionWithEarlyBytes {
                for _ in 0..<4 {
                    let start = number(time - 3_000...time + 3_500)
                    SimulatedRequest(kind, to: "\(kind.speaks)", via: index(below: nodes.count), at: start, in: self)
                        .maxServiceTime = 3_000
                }
            }
        }
    }

    private var faultDuration: UInt64 { oneIn(3) ? number(3_000...20_000) : number(10...3_000) }

    private func addNodeFault() {
        at(number(Self.faultTimes)) { [self] in
            switch index(below: 3) {
            case 0: crash(index(below: nodes.count), for: faultDuration)
            case 1: drain(index(below: nodes.count), for: faultDuration)
            default: partition(Set(nodes.indices.filter { _ in oneIn(3) }), for: faultDuration)
            }
        }
    }

    private func addScenario(_ endpoint: String) {
        let speaks: ServiceProtocol = oneIn(3) ? .tcp : .http
        let agents = (0...index(below: 5)).map { _ in
            let homes = oneIn(3) ? [index(below: nodes.count)] : nil
            let agent = SimulatedAgent(of: endpoint, speaks: oneIn(30) ? .udp : speaks, at: homes, in: self)
            agent.allowsClients = !oneIn(30)
            agent.isStandby = self.agents.count % 4 == 0
            if oneIn(8) {
                agent.outages = [(0..<number(10_000...60_000), oneIn(2) ? .refuses : .dropsPackets)]
                after(1) { agent.dial(isProbe: true) { _ in } }
            }
            return agent.start()
        }

        let times = (0...index(below: 3)).map { _ in number(Self.faultTimes) }
        for time in times {
            let hitsAll = oneIn(3)
            addFault(to: agents.filter { _ in hitsAll || oneIn(2) }, at: time)
        }

        let kinds = SimulatedRequest.Kind.allCases.filter { $0.speaks == speaks }
        for _ in 0..<6 {
            // Races are close to a fault.
            let start = times[index(below: times.count)] - 100 + number(oneIn(2) ? 0...150 : 0...3_000)
            let request = SimulatedRequest(
                kinds[index(below: kinds.count)], to: endpoint, via: index(below: nodes.count), at: start, in: self)
            request.crashesService = request.kind.isIdempotent && oneIn(5)
        }
    }

    private func addFault(to agents: [SimulatedAgent], at time: UInt64) {
        let fault = index(below: 5)
        for agent in agents {
            let duration = faultDuration
            switch fault {
            case 0: agent.outages.append((time..<time + duration, .refuses))
            case 1: agent.outages.append((time..<time + duration, .dropsPackets))
            case 2:
                at(time) { agent.kill() }
                at(time + duration) { agent.start() }
            case 3: at(time) { for tunnel in agent.openTunnels { tunnel.close() } }
            default:
                let delay = number(1...3_000)
                at(time) { for tunnel in agent.openTunnels { tunnel.dropPackets(for: duration, noticedAfter: delay) } }
            }
        }
    }
}

@Suite(.blocking) struct RandomRequestTests {
    @Test func theAssertionsHold() {
        let environment = ProcessInfo.processInfo.environment
        let first = environment["PIKO_SEED"].flatMap { UInt64($0) }
        let wanted = environment["PIKO_SCENARIOS"].flatMap { Int($0) } ?? (first == nil ? 400 : 1)

        var seed = first ?? 0
        var scenarios = 0
        var served = 0
        var attempts = 0
        while scenarios < wanted {
            let simulation = RequestSimulation.random(seed: seed)
            for violation in simulation.run().prefix(2) { Issue.record("PIKO_SEED=\(seed), assertion \(violation)") }
            served += simulation.requests.count { $0.outcome == .served }
            attempts += simulation.requests.reduce(0) { $0 + $1.attempts }
            scenarios += RequestSimulation.scenarioCount(of: seed)
            seed += 1
        }
        print("\(scenarios) scenarios: \(served) requests served, \(attempts) attempts")
    }

    /// Runs a family of scenarios. `isRight` must hold for each request, besides the assertions.
    private func check(_ make: (UInt64) -> RequestSimulation, isRight: (SimulatedRequest, UInt64) -> Bool) {
        let environment = ProcessInfo.processInfo.environment
        let count = max((environment["PIKO_SCENARIOS"].flatMap { UInt64($0) } ?? 0) / 100, 24)
        for seed in environment["PIKO_SEED"].flatMap({ UInt64($0) }).map({ $0..<$0 + 1 }) ?? 0..<count {
            let simulation = make(seed)
            let violations = simulation.run() + simulation.requests.filter { !isRight($0, seed) }.map(\.description)
            if let first = violations.first { Issue.record("PIKO_SEED=\(seed): \(first)") }
        }
    }

    @Test func hiccupsFailNoRequest() {
        check(RequestSimulation.withHiccups) { request, _ in request.outcome == .served }
    }

    @Test func stallsFailNoRequest() {
        check(RequestSimulation.withStalls) { request, _ in request.outcome == .served }
    }

    @Test func aClosingTunnelSendsNothingToTheStandby() {
        check(RequestSimulation.withClosingTunnels) { request, _ in request.outcome == .served }
    }

    @Test func aCrashOfTheIngressMovesRequestsOnlyIfThePrimaryIsGone() {
        check(RequestSimulation.withIngressCrash) { request, seed in
            request.outcome == .failed(.timeout) || request.outcome == .served && request.usedStandby == (seed % 2 == 0)
        }
    }

    @Test func aSeedRepeatsItsRun() {
        let traces = (0..<2).map { _ in
            let simulation = RequestSimulation.random(seed: 3)
            _ = simulation.run()
            return simulation.requests.map(\.description)
        }
        #expect(traces[0] == traces[1])
    }
}
