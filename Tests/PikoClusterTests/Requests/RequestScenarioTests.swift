// SPDX-License-Identifier: MIT
// Named scenarios for `RequestSimulation`. Each also checks its assertions. Faults begin at 8 s.

import TestSupport
import Testing

@testable import PikoCore

@Suite(.blocking) struct RequestScenarioTests {
    private func expectAllServed(_ simulation: RequestSimulation, within limit: UInt64) {
        #expect(simulation.run() == [])
        for request in simulation.requests {
            #expect(request.outcome == .served && request.duration <= limit, "\(request)")
        }
    }

    private func restart(_ agent: SimulatedAgent, during time: Range<UInt64>, at homes: [Int]? = nil) {
        agent.simulation.at(time.lowerBound) { agent.kill() }
        agent.simulation.at(time.upperBound) {
            agent.homes = homes ?? agent.homes
            agent.start()
        }
    }

    private func delayGossip(in simulation: RequestSimulation, by delay: UInt64) {
        simulation.at(7_900) { simulation.cluster.network.delay = delay...delay }
    }

    // MARK: Faults that releases have had

    @Test func theSelectedTunnelHasJustClosed() {
        let simulation = RequestSimulation(nodes: 1)
        restart(SimulatedAgent(in: simulation).start(), during: 8_000..<9_000)
        SimulatedRequest(.streamed, at: 8_000, in: simulation)
        expectAllServed(simulation, within: 1_500)
    }

    @Test func aTunnelClosesBeforeTheDirectoryCountsIt() {
        let simulation = RequestSimulation(nodes: 1)
        let agent = SimulatedAgent(in: simulation)
        simulation.at(8_000) { agent.start() }
        restart(agent, during: 8_001..<9_000)
        SimulatedRequest(.post, at: 8_100, in: simulation)
        expectAllServed(simulation, within: 1_500)
    }

    @Test(arguments: [false, true]) func aPeerKeepsHavingNoAgent(hasCrashed: Bool) {
        let simulation = RequestSimulation(nodes: 2)
        restart(SimulatedAgent(at: [1], in: simulation).start(), during: 8_000..<16_000, at: [0])
        delayGossip(in: simulation, by: 1_000)
        if hasCrashed { simulation.at(8_000) { simulation.crash(1, for: 60_000) } }
        let request = SimulatedRequest(.post, at: 8_010, in: simulation)
        expectAllServed(simulation, within: 8_500)
        #expect(request.attempts > 4)
    }

    @Test func aSilentTunnelHasNotSentTheRequest() {
        let simulation = RequestSimulation(nodes: 1)
        let agent = SimulatedAgent(in: simulation).start()
        simulation.at(8_000) { agent.openTunnels[0].dropPackets(for: 2_000, noticedAfter: 1) }
        let request = SimulatedRequest(.post, at: 8_000, in: simulation)
        expectAllServed(simulation, within: 2_500)
        #expect(request.attempts == 2)
    }

    @Test func theQueueTimeoutEndsASessionsWaitWithTheRealCause() {
        let simulation = RequestSimulation(nodes: 2)
        SimulatedAgent(speaks: .tcp, at: [1], in: simulation).start()
        simulation.at(8_000) { simulation.crash(1, for: 60_000) }
        let request = SimulatedRequest(.session, at: 8_010, in: simulation)
        #expect(simulation.run() == [] && (10_000...10_100).contains(request.duration))
        #expect(request.outcome == .failed(ProxyError(.unreachable, source: .upstream, retry: .always, cause: .noNode)))
    }

    @Test func theNodeHasNotJoinedYet() {
        let simulation = RequestSimulation(nodes: 2)
        SimulatedAgent(at: [1], in: simulation).start()
        simulation.at(8_000) { simulation.crash(0, for: 1_000) }
        SimulatedRequest(.post, at: 9_001, in: simulation)
        expectAllServed(simulation, within: 500)
    }

    @Test func theTunnelEndsBeforeTheAgentTakesTheRequest() {
        let simulation = RequestSimulation(nodes: 1)
        restart(SimulatedAgent(in: simulation).start(), during: 8_001..<9_000)
        let request = SimulatedRequest(.post, at: 8_000, in: simulation)
        expectAllServed(simulation, within: 1_500)
        #expect(request.attempts == 2)
    }

    @Test(arguments: [0, 2]) func aStreamedBodyFollowsItsAgent(to home: Int) {
        let simulation = RequestSimulation(nodes: 3)
        restart(SimulatedAgent(at: [1], in: simulation).start(), during: 8_000..<9_000, at: [home])
        let request = SimulatedRequest(.streamed, at: 8_002, in: simulation)
        expectAllServed(simulation, within: 2_500)
        #expect(request.attempts == 3)
    }

    @Test func twoNodesCountOnEachOtherForAStreamedBody() {
        let simulation = RequestSimulation(nodes: 3)
        restart(SimulatedAgent(at: [0, 1], in: simulation).start(), during: 8_000..<9_000, at: [2])
        SimulatedRequest(.streamed, at: 8_002, in: simulation)
        expectAllServed(simulation, within: 2_500)
    }

    // MARK: Several agents

    @Test(arguments: [1, 3, 5]) func aRequestWaitsForARestartBehindAnyNumberOfAgents(count: Int) {
        let simulation = RequestSimulation(nodes: 3, loops: 16)
        for _ in 0..<count { SimulatedAgent(in: simulation).start().outages = [(8_000..<12_000, .refuses)] }
        for entry in 0..<3 { SimulatedRequest(.post, via: entry, at: 8_010, in: simulation) }
        expectAllServed(simulation, within: 5_000)
    }

    @Test func dialTimeoutsDoNotUseUpTheQueueTimeout() {
        let simulation = RequestSimulation(nodes: 2)
        SimulatedAgent(at: [0], in: simulation).start().outages = [(8_000..<99_000, .dropsPackets)]
        SimulatedAgent(at: [1], in: simulation).start().outages = [(18_000..<20_000, .refuses)]
        SimulatedRequest(.post, at: 8_010, in: simulation)
        expectAllServed(simulation, within: 13_000)
    }

    @Test func anAgentWithSeveralTunnelsDialsOnce() {
        let simulation = RequestSimulation(nodes: 3, loops: 4)
        SimulatedAgent(at: [1, 2], in: simulation).start().outages = [(8_000..<99_000, .dropsPackets)]
        for entry in 0..<3 { SimulatedRequest(.post, via: entry, at: 8_010, in: simulation) }
        #expect(simulation.run() == [])
        for request in simulation.requests {
            #expect(request.dials == 1 && request.outcome == .failed(.dialTimeout), "\(request)")
        }
    }

    @Test func aRequestThatCrashesItsServiceReachesThreeReplicas() {
        let simulation = RequestSimulation(nodes: 3, loops: 4)
        for number in 0..<6 { SimulatedAgent(at: [number % 3], in: simulation).start() }
        let request = SimulatedRequest(.get, at: 8_000, in: simulation)
        request.crashesService = true
        #expect(simulation.run() == [] && request.deliveries == 3)
    }

    @Test func aRequestWaitsForOneOfTheAgentsThatAreKnownToTimeOut() {
        let simulation = RequestSimulation(nodes: 3, loops: 4)
        for home in 0..<3 { SimulatedAgent(at: [home], in: simulation).start().outages = [(0..<99_000, .dropsPackets)] }
        SimulatedRequest(.post, at: 8_000, in: simulation)
        let request = SimulatedRequest(.post, at: 45_000, in: simulation)
        #expect(simulation.run() == [])
        #expect(request.dials == 1 && request.outcome == .failed(.dialTimeout), "\(request)")
    }

    /// The silent upstream answers while the second attempt is open, at an agent of node 0 or behind a peer.
    @Test(arguments: [0, 1]) func aLateRefusalCausesNoFourthDelivery(home: Int) {
        let simulation = RequestSimulation(nodes: 2)
        let first = SimulatedAgent(at: [0], in: simulation).start()
        simulation.at(7_999) { first.openTunnels[0].dropPackets(for: 3_500, noticedAfter: 3_000) }
        for _ in 0..<4 {
            let other = SimulatedAgent(at: [home], in: simulation)
            simulation.at(8_100) { other.start() }
            simulation.at(10_900) { other.openTunnels[0].dropPackets(for: 1_500, noticedAfter: 3_000) }
        }

        let request = SimulatedRequest(.get, at: 8_000, in: simulation)
        request.crashesService = true
        #expect(simulation.run() == [] && request.deliveries == 3, "\(request)")
    }

    @Test func streamedBodiesAvoidAnAgentThatHasNeverReachedItsService() {
        let simulation = RequestSimulation(nodes: 2)
        let agent = SimulatedAgent(at: [0], in: simulation)
        agent.outages = [(0..<99_000, .refuses)]
        agent.start()
        SimulatedAgent(at: [1], in: simulation).start()
        SimulatedRequest(.post, at: 8_000, in: simulation)
        for entry in 0..<2 { SimulatedRequest(.streamed, via: entry, at: 20_000, in: simulation) }
        expectAllServed(simulation, within: 1_000)
    }

    @Test func refusalsDoNotSendAStreamedRequestAlongEveryPath() {
        let simulation = RequestSimulation(nodes: 10)
        for first in [0, 2, 4, 6, 8] {
            let agent = SimulatedAgent(at: [first, first + 1], in: simulation)
            agent.outages = [(0..<99_000, .refuses)]
            agent.start()
        }
        let request = SimulatedRequest(.streamedAfterContinue, at: 8_000, in: simulation)
        #expect(simulation.run() == [] && request.dials == 5)
    }

    @Test func retriesDoNotSendAStreamedRequestThroughAllPeersAgain() {
        let simulation = RequestSimulation(nodes: 10)
        for first in [0, 2, 4, 6, 8] {
            let agent = SimulatedAgent(at: [first, first + 1], in: simulation)
            agent.outages = [(first == 8 ? 8_000..<16_000 : 0..<99_000, .refuses)]
            agent.start()
        }
        for entry in 0..<8 { SimulatedRequest(.streamedAfterContinue, via: entry, at: 8_010, in: simulation) }
        expectAllServed(simulation, within: 10_500)
    }

    @Test func whatIsLeftOfTheQueueTimeoutCrossesHops() {
        let simulation = RequestSimulation(nodes: 2)
        let agent = SimulatedAgent(at: [0], in: simulation).start()
        restart(agent, during: 8_000..<14_000, at: [1])
        delayGossip(in: simulation, by: 500)
        simulation.at(14_400) { agent.kill() }
        let request = SimulatedRequest(.streamed, at: 8_010, in: simulation)
        #expect(simulation.run() == [])
        #expect(request.attempts == 1 && (10_000...10_100).contains(request.duration), "\(request)")
    }
}
