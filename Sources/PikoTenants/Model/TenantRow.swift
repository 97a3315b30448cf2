// SPDX-License-Identifier: MIT
// A tenant with its agents, as `GET /tenants` shows it. Pure.

import PikoCore

struct TenantRow {
    enum State: String {
        case neverConnected = "never_connected"
        case online, offline, revoked
    }

    let tenant: Tenant
    let state: State
    /// The connected agents, or else those that were connected last.
    private let agents: [FleetAgent]

    /// - Parameter agents: all with the tenant's id, which may include those from before a removal.
    init(_ tenant: Tenant, agents: [FleetAgent], hasConnected: Bool, isRevoked: Bool) {
        let online = agents.filter(\.isOnline)
        self.tenant = tenant
        self.agents = online.isEmpty && hasConnected ? agents.filter { $0.since >= tenant.notBefore } : online
        state = isRevoked ? .revoked : !online.isEmpty ? .online : hasConnected ? .offline : .neverConnected
    }

    var json: JSONValue {
        func list(_ texts: [String]) -> JSONValue { .list(Set(texts).sorted().map { .text($0) }) }
        return .object([
            ("id", .text(tenant.id)), ("state", .text(state.rawValue)),
            ("agents", .number(UInt64(agents.filter(\.isOnline).count))), ("versions", list(agents.map(\.version))),
            ("endpoints", list(agents.flatMap(\.endpoints))), ("limits", tenant.limits.json),
        ])
    }
}
