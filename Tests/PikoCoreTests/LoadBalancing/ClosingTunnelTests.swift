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
        let action = search.nextAction(for: query, from: node, now: now)
        guard action == .open(ClosingNode.best) else { return action }

        _ = node.table.remove(ClosingNode.best)
        search.couldNotOpen(.noUpstreams)
        return search.nextAction(for: query, from: node, now: now)
    }

    @Test(arguments: 0..<2) func aRequestWaitsInsteadOfUsingAReturningStandby(lookup: Int) {
        node.table.add(ClosingNode.best, endpoint: "web")
        node.table.add(ClosingNode.other, endpoint: "web", condition: .returningStandby)

        #expect(decide(query, closingAtLookup: lookup) == .wait(until: now + node.queueTimeout))
    }

    @Test(arguments: 0..<2) func aRequestPrefersThePrimaryAtAPeerToTheLocalStandby(lookup: Int) {
        node.table.add(ClosingNode.best, endpoint: "web")
        node.table.add(ClosingNode.other, endpoint: "web", condition: .after(isStandby: true))
        let peer = NodeChoice(id: "peer", proxyAddress: "127.0.0.1:8000")
        node.healthyPeer = peer

        #expect(decide(query, closingAtLookup: lookup) == .forward(peer))
    }

    @Test(arguments: 0..<2) func aStickyClientWaitsForItsAgent(lookup: Int) throws {
        let agent = try #require(StickyAgentID("aaaaaaaabbbbcccc"))
        node.table.add(ClosingNode.best, endpoint: "web", agent: agent)
        node.table.add(ClosingNode.other, endpoint: "web", agent: StickyAgentID("ddddddddbbbbeeee"))
        node.stickyServiceSeen = now
        var query = query
        query.stickyAgents = [agent]

        #expect(decide(query, closingAtLookup: lookup) == .wait(until: now + FailoverTiming.stickyWait))
    }

    @Test func decisionsReadOnceAndReuseTheirList() {
        let peer = NodeChoice(id: "peer", proxyAddress: "127.0.0.1:8000")
        node.healthyPeer = peer
        node.lookupsUntilClose = 1_000
        for _ in 0..<100 {
            var search = UpstreamSearch()
            #expect(search.nextAction(for: query, from: node, now: now) == .forward(peer))
        }
        #expect(node.lookupsUntilClose == 900 && node.storages.count == 1)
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

        #expect(search.nextAction(for: query, from: node, now: now) == .open(ClosingNode.other))
    }
}

private final class ClosingNode: UpstreamSource {
    static let best = TunnelID(loop: 1, session: 1)
    static let other = TunnelID(loop: 0, session: 2)

    var table = UpstreamTable()
    var lookupsUntilClose = 0
    var healthyPeer: NodeChoice?
    var stickyServiceSeen: Deadline?

    let queueTimeout = TimeAmount.seconds(10)
    private var candidates = UpstreamCandidates()
    /// The address of the list's storage at each lookup.
    private(set) var storages: Set<UnsafeRawPointer?> = []

    func lookUp(_ query: UpstreamQuery, isFirstAttempt: Bool) -> UpstreamLookup {
        if lookupsUntilClose == 0 { table.remove(Self.best) }
        lookupsUntilClose -= 1
        if let id = table.lookUp(query, isFirstAttempt: isFirstAttempt, into: &candidates) { return .healthyTunnel(id) }

        if let healthyPeer { candidates.add(healthyPeer, rank: UpstreamRank(.healthy), tunnels: 1, isAvoided: false) }
        candidates.queueTimeout = queueTimeout
        candidates.stickyServiceLastSeen = stickyServiceSeen
        storages.insert(candidates.entries.withUnsafeBytes(\.baseAddress))
        return .candidates(candidates)
    }

    func countSelection(of tunnel: TunnelID) { table.countSelection(of: tunnel) }
    func absenceError(for query: UpstreamQuery, excluding peers: [String]) -> ProxyError { .noUpstreams }
    func reconnectWindow(for query: UpstreamQuery) -> TimeAmount { queueTimeout }
    func drainTime(for query: UpstreamQuery, inLast time: TimeAmount) -> TimeAmount { .zero }
}
