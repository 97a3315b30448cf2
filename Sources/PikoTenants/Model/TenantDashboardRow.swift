// SPDX-License-Identifier: MIT
// The dashboard's table of tenants (`/status/tenants`). Unlike a row of `GET /tenants`, a summary has the same size
// for any number of endpoints. Pure.

import PikoCore

struct TenantDashboardRow: Sendable {
    /// The cases are in display order: states that need attention come first.
    enum State: String, CaseIterable {
        /// An agent is connected, but an endpoint is degraded, down or offline.
        case degraded
        case offline, suspended
        case neverConnected = "never_connected"
        case online
    }

    /// A revocation that suspends the tenant.
    struct Suspension: Sendable {
        let name: String
        let since: WallTime?
    }

    private static let maxShown = 5

    let tenant: Tenant
    /// The endpoint patterns of a tenant of `upstream.tenants`; nil for one of the shared table.
    var patterns: [String]?
    var hasConnected = false
    var suspension: Suspension?
    /// The tenant's agents as each node has reported them. They may include agents from before the tenant was removed
    /// and added again.
    var parts: [FleetAgent] = []
    /// The statuses of the tenant's endpoints in the directory.
    var statuses: [EndpointStatus] = []
    /// Its number of tunnels on each node.
    var tunnels: [String: Int] = [:]

    var state: State {
        if suspension != nil { return .suspended }
        // Tenants of the configuration can share endpoints, so the directory may not list theirs.
        if patterns != nil && parts.contains(where: \.isOnline) || statuses.contains(where: { $0.state != .offline }) {
            return statuses.contains { $0.state > .disabled } ? .degraded : .online
        }
        // `hasConnected` is only tracked for tenants of the shared table. A configured tenant has connected if any of
        // its agents is stored.
        return hasConnected || patterns != nil && !parts.isEmpty ? .offline : .neverConnected
    }

    private func timeOfLastStateChange(agents: [FleetAgent]) -> WallTime? {
        switch state {
        case .degraded: statuses.filter { $0.state > .disabled }.compactMap(\.since).min()
        case .offline: (agents.map(\.since) + statuses.compactMap(\.since)).max()
        case .suspended: suspension?.since
        case .neverConnected: nil
        case .online: agents.filter(\.isOnline).map(\.since).min()
        }
    }

    var json: JSONValue {
        func list(_ texts: [String]) -> JSONValue { .list(texts.prefix(Self.maxShown).map { .text($0) }) }

        let isNew = state == .neverConnected
        let agents = isNew ? [] : FleetTable(parts).agents.filter { $0.isOnline || $0.since >= tenant.notBefore }
        let online = agents.filter(\.isOnline)
        let versions = Set((online.isEmpty ? agents : online).map(\.version)).sorted()
        let load = online.reduce(into: TunnelLoad()) { $0.add($1.load) }

        var fields: [(String, JSONValue)] = [
            ("id", .text(tenant.id)), ("display_name", .text(tenant.displayName)), ("state", .text(state.rawValue)),
            ("state_since", timeOfLastStateChange(agents: agents).map { .number($0.wholeUnixSeconds) } ?? .null),
            ("agents", .number(UInt64(online.count))), ("offline_agents", .number(UInt64(agents.count - online.count))),
            ("versions", list(versions)), ("outdated", .flag(versions.contains(where: FleetTable.isOutdated))),
            ("endpoints", EndpointState.countsAsJSON(of: isNew ? [] : statuses.map(\.state))),
            ("limits", tenant.limits.json), ("usage", usage.json),
        ]
        if let patterns { fields.append(("patterns", list(patterns))) }
        if let suspension { fields.append(("revoked_as", .text(suspension.name))) }
        return .object(fields + load.fields)
    }

    /// The highest number of tunnels, and of connections, that the tenant has on any one node. Limits apply per node.
    private var usage: TenantLimits {
        var open: [Set<String>: Int] = [:]
        for part in parts where part.isOnline { open[part.nodes, default: 0] &+= Int(clamping: part.load.open) }
        return TenantLimits(tunnels: tunnels.values.max() ?? 0, connections: max(open.values.max() ?? 0, 0))
    }

    private static func page(of all: [TenantDashboardRow], state: State?, query: ListQuery) -> ListPage<Self> {
        query.page(of: all.filter { state == nil || $0.state == state }) { row in
            "\(State.allCases.firstIndex(of: row.state) ?? 0) \(row.tenant.id)"
        }
    }

    /// The tenants whose state depends on their `parts`, and those of the others that can be on the page.
    static func idsThatNeedAgents(among all: [TenantDashboardRow], state: State?, query: ListQuery) -> [String] {
        let groups = Dictionary(grouping: all) { $0.patterns != nil && $0.state == .neverConnected }
        return ((groups[true] ?? []) + page(of: groups[false] ?? [], state: state, query: query).rows).map(\.tenant.id)
    }

    /// The fields of the response. `states` counts the tenants in all states.
    static func makePageFields(of all: [TenantDashboardRow], state: State?, query: ListQuery) -> [(String, JSONValue)] {
        let page = page(of: all, state: state, query: query)
        let states = all.map(\.state)
        let counts = State.allCases.map { state -> (String, JSONValue) in
            (state.rawValue, .number(UInt64(states.count { $0 == state })))
        }
        return [
            ("tenants", .list(page.rows.map(\.json))), ("found", .number(UInt64(page.total))),
            ("states", .object(counts)), ("next", page.next.map { .text($0) } ?? .null),
        ]
    }
}
