// SPDX-License-Identifier: MIT
// Builds the condition of a tunnel from its agent's notices, and selects from a table as a search does.

@testable import PikoCore

extension TunnelCondition {
    public static func after(_ notices: TunnelNotice..., isStandby: Bool = false) -> Self {
        var condition = TunnelCondition(isStandby: isStandby)
        for notice in notices { _ = condition.handle(.notice(notice, queueTimeout: .seconds(10)), now: .distantPast) }
        return condition
    }

    public static var returningStandby: Self {
        var condition = TunnelCondition(isStandby: true)
        _ = condition.handle(.standbyReturned(requestTimeout: .zero), now: .distantPast)
        return condition
    }
}

extension UpstreamTable {
    public mutating func select(
        endpoint: String, preferredLoop: Int?, isBound: Bool = false, filter: TunnelFilter = .init(.http),
        preferring agents: [StickyAgentID] = [], excluding tried: [TunnelID]
    ) -> TunnelID? {
        var query = UpstreamQuery(endpoint: endpoint, filter: filter)
        query.preferredLoop = preferredLoop
        query.isBound = isBound
        query.stickyAgents = agents

        var candidates = UpstreamCandidates()
        if let id = lookUp(query, isFirstAttempt: tried.isEmpty, into: &candidates) { return id }
        let id = candidates.nextTunnel(for: query, excluding: tried.map(UpstreamCandidate.tunnel))
        if let id { countSelection(of: id) }
        return id
    }
}
