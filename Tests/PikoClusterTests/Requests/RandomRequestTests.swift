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
                        tunnel.dropPackets(for: 3_000, noticedAfter: number(2_000...4_400))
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

    @Test func hiccupsFailNoRequest() {
        let environment = ProcessInfo.processInfo.environment
        let count = max((environment["PIKO_SCENARIOS"].flatMap { UInt64($0) } ?? 0) / 100, 24)
        for seed in environment["PIKO_SEED"].flatMap({ UInt64($0) }).map({ $0..<$0 + 1 }) ?? 0..<count {
            let simulation = RequestSimulation.withHiccups(seed: seed)
            let violations = simulation.run() + simulation.requests.filter { $0.outcome != .served }.map(\.description)
            if let first = violations.first { Issue.record("PIKO_SEED=\(seed): \(first)") }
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
