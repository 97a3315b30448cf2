// SPDX-License-Identifier: MIT
// Another event loop removes the best tunnel while an `UpstreamSearch` decides, before each of its lookups in turn.

import TestSupport
import Testing

@testable import PikoCore

@Suite struct ClosingTunnelTests {
    private let node = ClosingNode()
    private let now = Deadline(uptime: .seconds(100))
    private let query = UpstreamQuery(endpoint: "web", filter: TunnelFilter(.http))

    /// Returns the first action that does not open the closing tunnel.
    private func decide(_ query: UpstreamQuery, closingAtLookup lookup: Int) -> UpstreamSearch.Action {
        node.lookupsUntilClose = lookup
        var search = UpstreamSearch()
        let action = search.nextAction(for: query, among: node, now: now)
        guard action == .open(ClosingNode.best) else { return action }

        _ = node.table.remove(ClosingNode.best)
        search.couldNotOpen(.noUpstreams)
        return search.nextAction(for: query, among: node, now: now)
    }

    @Test(arguments: 0..<10) func aRequestWaitsInsteadOfUsingAReturningStandby(lookup: Int) {
        node.table.add(ClosingNode.best, endpoint: "web")
        node.table.add(ClosingNode.other, endpoint: "web", condition: .returningStandby)

        #expect(decide(query, closingAtLookup: lookup) == .wait(until: now + node.queueTimeout))
    }

    @Test(arguments: 0..<10) func aRequestPrefersThePrimaryAtAPeerToTheLocalStandby(lookup: Int) {
        node.table.add(ClosingNode.best, endpoint: "web")
        node.table.add(ClosingNode.other, endpoint: "web", condition: .after(isStandby: true))
        let peer = NodeChoice(id: "peer", proxyAddress: "127.0.0.1:8000")
        node.healthyPeer = peer

        #expect(decide(query, closingAtLookup: lookup) == .forward(peer))
    }

    @Test(arguments: 0..<10) func aStickyClientWaitsForItsAgent(lookup: Int) throws {
        let agent = try #require(StickyAgentID("aaaaaaaabbbbcccc"))
        node.table.add(ClosingNode.best, endpoint: "web", agent: agent)
        node.table.add(ClosingNode.other, endpoint: "web", agent: StickyAgentID("ddddddddbbbbeeee"))
        node.stickyServiceSeen = now
        var query = query
        query.stickyAgents = [agent]

        #expect(decide(query, closingAtLookup: lookup) == .wait(until: now + RecentlyLostStickyAgents.maxWait))
    }

    @Test func aStickyClientDoesNotWaitForAnAgentThatHasFailedIt() throws {
        let agent = try #require(StickyAgentID("aaaaaaaabbbbcccc"))
        node.table.add(ClosingNode.best, endpoint: "web", agent: agent, digest: AgentDigest(value: 1))
        node.table.add(ClosingNode.other, endpoint: "web", agent: StickyAgentID("ddddddddbbbbeeee"))
        node.lookupsUntilClose = .max
        node.stickyServiceSeen = now
        var query = query
        query.stickyAgents = [agent]
        query.isFromPeer = true

        var progress = SearchProgress()
        progress.recordFailure(of: AgentDigest(value: 1))
        var search = UpstreamSearch()
        search.receive(progress)

        #expect(search.nextAction(for: query, among: node, now: now) == .open(ClosingNode.other))
    }
}

private final class ClosingNode: UpstreamCandidates {
    static let best = TunnelID(loop: 1, session: 1)
    static let other = TunnelID(loop: 0, session: 2)

    var table = UpstreamTable()
    var lookupsUntilClose = 0
    var healthyPeer: NodeChoice?
    var stickyServiceSeen: Deadline?

    let queueTimeout = TimeAmount.seconds(10)
    let balancesAcrossCluster = false
    var hasUnfitTunnels: Bool { table.unfitCount > 0 }

    private func willLookUp() {
        if lookupsUntilClose == 0 { _ = table.remove(Self.best) }
        lookupsUntilClose -= 1
    }

    func selectTunnel(for query: UpstreamQuery, excluding tunnels: [TunnelID]) -> TunnelID? {
        willLookUp()
        return table.select(endpoint: "web", preferredLoop: nil, preferring: query.stickyAgents, excluding: tunnels)
    }

    func rankOfTunnels(for query: UpstreamQuery, excluding tunnels: [TunnelID]) -> UpstreamRank? {
        willLookUp()
        return table.rank(of: "web", filter: query.filter, preferring: query.stickyAgents, excluding: tunnels)
    }

    func selectPeer(for query: UpstreamQuery, excluding peers: [String]) -> NodeChoice? { healthyPeer }

    func rankOfPeers(for query: UpstreamQuery, excluding peers: [String]) -> UpstreamRank? {
        healthyPeer.map { _ in UpstreamRank(.healthy) }
    }

    func isTurnOfPeers(for query: UpstreamQuery, excluding tunnels: [TunnelID], and peers: [String]) -> Bool { false }
    func status(ofTunnel tunnel: TunnelID) -> CandidateStatus? { table.status(of: tunnel) }
    func status(ofPeer peer: String, for query: UpstreamQuery) -> CandidateStatus? { nil }
    func protocolMismatch(for query: UpstreamQuery) -> ProxyError? { nil }
    func absenceError(for query: UpstreamQuery, excluding peers: [String]) -> ProxyError { .noUpstreams }
    func reconnectWindow(for query: UpstreamQuery) -> TimeAmount { queueTimeout }
    func drainTime(for query: UpstreamQuery, inLast time: TimeAmount) -> TimeAmount { .zero }
    func hasReturningStandby(for query: UpstreamQuery) -> Bool { table.hasReturningStandby(at: "web") }
    func stickyServiceLastSeen(for query: UpstreamQuery) -> Deadline? { stickyServiceSeen }
}
