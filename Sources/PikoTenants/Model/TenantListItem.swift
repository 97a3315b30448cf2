// SPDX-License-Identifier: MIT
// A tenant with its agents, as `GET /tenants` shows it. Pure.

import PikoCore

struct TenantListItem {
    enum State: String {
        case neverConnected = "never_connected"
        case online, offline, revoked
    }

    let tenant: Tenant
    /// All agents with the tenant's id. They may include agents from before the tenant was removed and added again.
    var agents: [FleetAgent] = []
    var hasConnected = false
    var isRevoked = false
    /// The nodes that have not reported their agents.
    var silent: [String] = []
    /// The tenant's endpoints according to gossip. Only set if a node has not responded.
    var gossiped: [String] = []
    /// The endpoints that the directory lists for the tenant, including offline ones.
    var statuses: [String: EndpointStatus] = [:]
    /// The recorded tokens; nil in a list of tenants.
    var tokens: [JSONValue]?
    var showsDetails = false

    private func state(isOnline: Bool) -> State {
        if isRevoked { return .revoked }
        if isOnline { return .online }
        return hasConnected ? .offline : .neverConnected
    }

    var json: JSONValue {
        func list(_ texts: [String]) -> JSONValue { .list(Set(texts).sorted().map { .text($0) }) }

        let online = agents.filter(\.isOnline)
        let isOnline = !online.isEmpty || !gossiped.isEmpty
        let state = state(isOnline: isOnline)

        let shown =
            online.isEmpty && hasConnected ? agents.filter { $0.since >= tenant.notBefore } : online
        var statuses = hasConnected || isOnline ? statuses : [:]
        for endpoint in shown.flatMap(\.endpoints) where statuses[endpoint] == nil && !isOnline {
            statuses[endpoint] = .longOffline
        }

        var fields: [(String, JSONValue)] = [
            ("id", .text(tenant.id)), ("state", .text(state.rawValue)), ("agents", .number(UInt64(online.count))),
            ("versions", list(shown.map(\.version))), ("endpoints", list(shown.flatMap(\.endpoints) + gossiped)),
            ("limits", tenant.limits.json), ("silent", list(silent)), EndpointStatus.endpointStatesField(statuses),
            ("display_name", .text(tenant.displayName)),
        ]
        if showsDetails {
            let rows = online.sorted { $0.id < $1.id }.map { ClusterEvent.fields(of: $0) + $0.details.fields }
            fields.append(("connected_agents", .list(rows.map { .object($0) })))
        }
        return .object(fields + (tokens.map { [("tokens", JSONValue.list($0))] } ?? []))
    }
}
