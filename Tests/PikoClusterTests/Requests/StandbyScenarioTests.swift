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
            #expect(simulation.requests.filter(simulation.usedStandby).map(\.description) == [])
        }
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
            #expect(simulation.usedStandby(request) == outage.contains(request.start), "\(request)")
        }
    }
}
