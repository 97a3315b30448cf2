// SPDX-License-Identifier: MIT
// One node's directory: its memory, its limits, and missing peers.

import Testing

@testable import PikoCore
@testable import PikoDirectory
@testable import TestSupport

@Suite struct DirectoryTests {
    private var directory = EndpointDirectory(localID: "a")

    private mutating func setTunnels(_ count: Int, of endpoint: String = "web", now: WallTime) {
        directory.handle(.tunnels(node: "b", endpoint: endpoint, count: count), now: now)
    }

    private mutating func setPeer(_ id: String = "b", _ status: NodeStatus, now: WallTime) {
        directory.handle(.members([.init(id: id, status: status, address: "b:8000")]), now: now)
    }

    @Test mutating func requestsWaitBrieflyAndAnOfflineEndpointIsListedForAnHour() {
        #expect(directory.reconnectWindow(of: "web", timeout: .seconds(10), now: 100) == .zero)
        setTunnels(1, now: 100)
        #expect(directory.reconnectWindow(of: "web", timeout: .seconds(10), now: 150) > .zero, "no loss is recorded")
        setTunnels(0, now: 200)
        #expect(directory.reconnectWindow(of: "web", timeout: .seconds(10), now: 209) == .seconds(1))
        #expect(directory.reconnectWindow(of: "web", timeout: .seconds(10), now: 210) == .zero)

        directory.handle(.tick, now: 3_799)
        #expect(directory.status(of: "web")?.since == 200)
        var requested = directory
        requested.handle(.failing(["web": EndpointStatus(.degraded)]), now: 3_799)
        requested.handle(.tick, now: 3_800)
        #expect(requested.status(of: "web")?.state == .offline, "its clients still fail")
        directory.handle(.tick, now: 3_800)
        #expect(directory.endpointCount == 0)
    }

    @Test(arguments: [(0, 2), (3, 5), (7, 7)] as [(UInt64, UInt64)])
    mutating func upToFiveSecondsOfADrainProlongTheWait(drain: UInt64, left: UInt64) {
        let mark = EndpointGossipAttribute.process(AgentFingerprint(id: "1", name: "till"))
        let stop: WallTime = 200
        setTunnels(1, now: 100)
        directory.handle(.mark(node: "b", endpoint: "web", mark, isSet: true), now: 100)
        setTunnels(0, now: stop)
        directory.handle(.mark(node: "b", endpoint: "web", mark, isSet: false), now: stop + .seconds(drain))
        #expect(directory.reconnectWindow(of: "web", timeout: .seconds(10), now: 208) == .seconds(left))
    }

    @Test mutating func requestsWaitForAnAgentWhoseTunnelClosedBeforeItWasCounted() {
        let id = TunnelID(loop: 0, session: 1)
        directory.handle(.tunnelOpened(id, endpoint: "db", agent: FleetAgent(id: "1")), now: 100)
        directory.handle(.tunnelChanged(id, endpoint: "db", .closed(.broken)), now: 100)
        #expect(directory.reconnectWindow(of: "db", timeout: .seconds(10), now: 109) == .seconds(1))
        #expect(directory.reconnectWindow(of: "db", timeout: .seconds(10), now: 110) == .zero)
    }

    @Test mutating func aWithdrawalIsAnnouncedUntilTheEndpointReturns() {
        let id = TunnelID(loop: 0, session: 1)
        directory.handle(.tunnelOpened(id, endpoint: "db", agent: FleetAgent(id: "1")), now: 100)
        directory.handle(.tunnelChanged(id, endpoint: "db", .closed(.withdrawn)), now: 101)
        #expect(directory.localGossipAttributes(of: "db") == [.withdrawn(unixSeconds: 101)])
        directory.handle(.tunnelOpened(id, endpoint: "db", agent: FleetAgent(id: "1")), now: 102)
        #expect(directory.localGossipAttributes(of: "db") == [.process(AgentFingerprint(id: "1"))])
    }

    @Test mutating func anOutageHasTheNamesOfTheRenewedToken() {
        let id = TunnelID(loop: 0, session: 1)
        var agent = FleetAgent(id: "1")
        agent.revocableNames = [PrincipalName("first")]
        directory.handle(.tunnelOpened(id, endpoint: "db", agent: agent), now: 100)
        directory.handle(.tokenRenewed(id, endpoint: "db", names: [PrincipalName("second")]), now: 101)
        directory.handle(.tunnelChanged(id, endpoint: "db", .closed(.broken)), now: 102)
        #expect(directory.outages["db"]?.agent?.revocableNames == [PrincipalName("second")])
    }

    @Test mutating func oneOwnerCannotCrowdOutTheOfflineEndpointOfAnother() {
        for number in 0...FixedLimit.offlineEndpoints.value {
            for count in [1, 0] { setTunnels(count, of: "noisy-\(number)", now: 100) }
        }
        directory.handle(
            .mark(node: "b", endpoint: "quiet", .owner(FairShareOwner(tenant: "q")), isSet: true), now: 100)
        for count in [1, 0] { setTunnels(count, of: "quiet", now: 100) }

        #expect(directory.status(of: "quiet")?.state == .offline)
        #expect(directory.endpointCount == FixedLimit.offlineEndpoints.value)
    }

    @Test mutating func aMissingNodeIsAPartitionForTenMinutesAndIsRememberedForADay() {
        setPeer("b", .unreachable, now: 100)
        directory.handle(.nodeRemoved("b"), now: 160)
        #expect(directory.peers.isPartitioned(at: 699) && !directory.peers.isPartitioned(at: 700))
        #expect(directory.peers.missing == ["b": 100])
        directory.handle(.tick, now: 86_500)
        #expect(directory.peers.missing.isEmpty)
    }

    @Test mutating func aNodeIsNotMissingAfterItHasLeftOrComeBackWithAnotherID() {
        setPeer("b", .left, now: 100)
        #expect(directory.peers.missing.isEmpty)
        setPeer("b", .unreachable, now: 101)
        setPeer("c", .active, now: 102)
        setPeer("b", .unreachable, now: 103)
        #expect(directory.peers.missing.isEmpty)
    }

    @Test mutating func aDismissalIsPassedOnAndLastsUntilTheNodeReturns() {
        var late = EndpointDirectory(localID: "c")
        late.handle(.nodeDismissed("b"), now: 100)
        setPeer("b", .unreachable, now: 100)
        directory.handle(.peerReport(node: "c", late.makeGossipReport(now: 101), lead: .zero), now: 101)
        directory.handle(.tick, now: 101)
        #expect(!directory.peers.isPartitioned(at: 101))

        late.handle(.tick, now: 161)
        #expect(late.makeGossipReport(now: 161).dismissed == [])
        setPeer("b", .active, now: 200)
        setPeer("b", .unreachable, now: 201)
        #expect(directory.peers.isPartitioned(at: 201))
    }
}
