// SPDX-License-Identifier: MIT
// Selects a peer as a search does.

@testable import PikoCluster
@testable import PikoCore

extension ClusterView {
    func select(
        endpoint: String, preferring agents: [StickyAgentID] = [], excluding tried: [String] = [],
        using random: inout some RandomNumberGenerator
    ) -> NodeChoice? {
        var query = UpstreamQuery(endpoint: endpoint, filter: TunnelFilter(.http))
        query.stickyAgents = agents
        var candidates = UpstreamCandidates()
        candidates.random = random.next()
        addPeers(for: query, except: [], to: &candidates)
        return candidates.nextPeer(excluding: tried.map(UpstreamCandidate.peer))
    }
}

extension Cluster {
    func select(endpoint: String) -> NodeChoice? {
        var candidates = UpstreamCandidates()
        addPeers(for: UpstreamQuery(endpoint: endpoint, filter: TunnelFilter(.http)), except: [], to: &candidates)
        return candidates.nextPeer(excluding: [])
    }
}
