// SPDX-License-Identifier: MIT
// Scenarios of `RequestSimulation` with a primary and a standby.

import TestSupport
import Testing

@testable import PikoCore

@Suite(.blocking) struct StandbyScenarioTests {
    private let kinds: [SimulatedRequest.Kind] = [.get, .post, .streamed]

    @Test(arguments: [false, true]) func aRollingRestartSendsNothingToTheStandby(balancesAcrossCluster: Bool) {
        for seed: UInt64 in 1...4 {
            let simulation = RequestSimulation(nodes: 3, loops: 16, seed: seed)
            simulation.balancesAcrossCluster = balancesAcrossCluster
            SimulatedAgent(in: simulation).start()
            let standby = SimulatedAgent(in: simulation)
            standby.isStandby = true
            standby.start()

            for node in 0..<3 {
                let start = 8_000 + UInt64(node) * 8_000
                simulation.at(start) { simulation.drain(node, for: 500) }
                for step in 0..<80 {
                    let entry = (node + 1 + step % 2) % 3
                    SimulatedRequest(kinds[step % 2], via: entry, at: start + UInt64(step) * 50, in: simulation)
                }
            }

            #expect(simulation.run() == [])
            #expect(simulation.requests.filter(\.usedStandby).map(\.description) == [])
        }
    }

    private func startBothAgents(in simulation: RequestSimulation) -> SimulatedAgent {
        let primary = SimulatedAgent(in: simulation).start()
        let standby = SimulatedAgent(in: simulation)
        standby.isStandby = true
        standby.start()
        return primary
    }

    private func addRequests(to simulation: RequestSimulation, during time: Range<UInt64>) {
        for (step, start) in stride(from: time.lowerBound, to: time.upperBound, by: 50).enumerated() {
            SimulatedRequest(kinds[step % 2], via: step % simulation.nodes.count, at: start, in: simulation)
        }
    }

    @Test(arguments: [1, 3]) func restartsOfTheIngressSendNothingToTheStandby(nodes: Int) {
        for seed: UInt64 in 1...6 {
            let simulation = RequestSimulation(nodes: nodes, loops: 16, seed: seed)
            _ = startBothAgents(in: simulation)
            for start: UInt64 in [8_000, 14_000] {
                simulation.at(start) { simulation.restartIngress(for: 500) }
                addRequests(to: simulation, during: start + 10..<start + 2_500)
            }

            #expect(simulation.run() == [])
            #expect(simulation.requests.allSatisfy { $0.outcome == .served })
            #expect(simulation.requests.filter(\.usedStandby).map(\.description) == [])
        }
    }

    @Test func aRestartOfTheOnlyNodeSendsNothingToTheStandby() {
        for seed: UInt64 in 1...6 {
            let simulation = RequestSimulation(nodes: 1, loops: 16, seed: seed)
            _ = startBothAgents(in: simulation)
            simulation.at(8_000) { simulation.crash(0, for: 2_000) }
            simulation.at(10_001) { simulation.nodes[0].directory.handle(.restarted, now: simulation.wallTime) }
            addRequests(to: simulation, during: 10_010..<13_000)

            #expect(simulation.run() == [])
            #expect(simulation.requests.allSatisfy { $0.outcome == .served && !$0.usedStandby })
        }
    }

    @Test(arguments: [0, 1_000] as [UInt64]) func theHoldEndsWithTheQueueTimeout(queueTimeout: UInt64) {
        let simulation = RequestSimulation(nodes: 2)
        simulation.queueTimeout = queueTimeout
        let primary = SimulatedAgent(at: [1], in: simulation).start()
        let standby = SimulatedAgent(at: [1], in: simulation)
        standby.isStandby = true
        standby.start()
        simulation.at(8_000) {
            simulation.restartIngress(for: 1)
            primary.kill()
        }
        for entry in 0..<2 { SimulatedRequest(.post, via: entry, at: 9_000, in: simulation) }

        #expect(simulation.run() == [])
        for request in simulation.requests {
            let isInTime = (queueTimeout..<queueTimeout + 500).contains(request.duration)
            #expect(request.outcome == .served && isInTime, "\(request)")
        }
    }

    /// - Parameter outage: after the longer one, the first requests have less than the hold left to wait.
    @Test(arguments: [500, 8_000] as [UInt64]) func aPrimaryThatDiesWithTheIngressFailsNoRequest(outage: UInt64) {
        let simulation = RequestSimulation(nodes: 3)
        let primary = startBothAgents(in: simulation)
        simulation.at(8_000) {
            simulation.restartIngress(for: outage)
            primary.kill()
        }
        addRequests(to: simulation, during: 8_010..<10_000)

        #expect(simulation.run() == [])
        #expect(simulation.requests.allSatisfy { $0.outcome == .served && $0.usedStandby })
    }

    @Test func aStandbyThatHadTakenOverServesAsSoonAsItReturns() {
        let simulation = RequestSimulation(nodes: 3)
        let primary = startBothAgents(in: simulation)
        simulation.at(5_000) { primary.kill() }
        simulation.at(12_000) { simulation.restartIngress(for: 500) }
        addRequests(to: simulation, during: 14_100..<15_000)

        #expect(simulation.run() == [])
        #expect(simulation.requests.allSatisfy { $0.outcome == .served && $0.duration < 1_000 })
    }

    @Test(arguments: [1, 3]) func aStoppingPrimaryRanksBelowTheStandby(nodes: Int) {
        let simulation = RequestSimulation(nodes: nodes)
        let primary = startBothAgents(in: simulation)
        simulation.at(8_000) { primary.announceStop() }
        // Until gossip has spread the stop, a request is like one that came just before it.
        addRequests(to: simulation, during: 9_000..<11_000)

        #expect(simulation.run() == [])
        #expect(simulation.requests.allSatisfy { $0.outcome == .served && $0.usedStandby })
    }

    /// Node 0 has no tunnel, node 1 has only the primary's, and node 2 has only the standby's.
    @Test(arguments: [false, true]) func theStandbyServesOnlyDuringAnOutage(isOfService: Bool) {
        let simulation = RequestSimulation(nodes: 3)
        let primary = SimulatedAgent(at: [1], in: simulation).start()
        let standby = SimulatedAgent(at: [2], in: simulation)
        standby.isStandby = true
        standby.start()

        let outage: Range<UInt64> = 8_000..<12_000
        if isOfService {
            primary.outages = [(outage, .refuses)]
        } else {
            simulation.at(outage.lowerBound) { primary.kill() }
            simulation.at(outage.upperBound) { primary.start() }
        }
        for entry in 0..<3 {
            for start: UInt64 in [7_000, 8_010, 10_000, 14_000] {
                for kind in kinds where kind != .streamed || start != 8_010 {
                    SimulatedRequest(kind, via: entry, at: start, in: simulation)
                }
            }
        }

        #expect(simulation.run() == [])
        for request in simulation.requests {
            #expect(request.outcome == .served && request.duration < 1_000, "\(request)")
            #expect(request.usedStandby == outage.contains(request.start), "\(request)")
        }
    }
}
