// SPDX-License-Identifier: MIT
// The tenants as the entries of the shared table describe them. A plain value; entries may arrive in any order.
//
// Each removal is an entry of its own that is never changed, so removals only accumulate. A tenant's entry is named
// after the number of removals that its writer knew, its generation, and counts only while that is their number. So a
// removal wins over each write that did not know it, whatever the clocks say.

import PikoCore

/// The kinds of entries. A name is the tenant's id, a space, and the generation or a random text.
enum TenantEntry: String, CaseIterable {
    case tenant = "tenants"
    /// The value is its time.
    case removal = "tenant-removals"
    /// An agent has connected.
    case connected = "tenants-connected"
}

/// Times are in seconds since 1970.
struct Tenant: Equatable, Sendable {
    let id: String
    let generation: Int
    var added: UInt64 = 0
    /// Older tokens are from before a removal. 0 in the first generation, so that a tenant that was lost with all
    /// disks accepts its old tokens.
    var notBefore: UInt64 = 0
    /// The date of the newest token. A node whose clock is behind must still remove that token.
    var issued: UInt64 = 0
    var limits = TenantLimits()

    var entryName: String { "\(id) \(generation)" }

    var entryValue: String {
        JSONValue.object([
            ("added", .number(added)), ("not_before", .number(notBefore)), ("issued", .number(issued)),
            ("limits", limits.json),
        ]).text
    }
}

extension Tenant {
    init?(id: String, generation: Int, entryValue: String) {
        guard let json = JSONValue(parsing: Array(entryValue.utf8)), let notBefore = json["not_before"]?.unsigned
        else { return nil }
        func limit(_ name: String) -> Int { Int(clamping: json["limits"]?[name]?.unsigned ?? 0) }
        self.init(
            id: id, generation: generation, added: json["added"]?.unsigned ?? 0, notBefore: notBefore,
            issued: json["issued"]?.unsigned ?? 0,
            limits: TenantLimits(tunnels: limit("tunnels"), connections: limit("connections")))
    }
}

extension TenantLimits {
    var json: JSONValue {
        .object([("tunnels", .number(UInt64(tunnels))), ("connections", .number(UInt64(connections)))])
    }
}

struct TenantLedger: Sendable {
    private struct History {
        /// The time of each removal, by the name of its entry.
        var removals: [String: UInt64] = [:]
        var generations: [Int: Tenant] = [:]
        var connected: Set<Int> = []

        var current: Tenant? { generations[removals.count] }
    }

    private var histories: [String: History] = [:]

    static func id(inEntry name: String) -> String { String(name.prefix { $0 != " " }) }

    /// - Parameter value: nil if the entry was taken back.
    mutating func apply(_ kind: TenantEntry, name: String, value: String?) {
        let id = Self.id(inEntry: name)
        guard TenantID.isValid(id) else { return }
        var history = histories[id] ?? History()
        switch (kind, Int(name.dropFirst(id.count + 1))) {
        case (.removal, _): history.removals[name] = value.flatMap { UInt64($0) } ?? 0
        case (.tenant, let generation?):
            history.generations[generation] = value.flatMap { Tenant(id: id, generation: generation, entryValue: $0) }
        case (.connected, let generation?) where value != nil: history.connected.insert(generation)
        default: break
        }
        histories[id] = history
    }

    subscript(id: String) -> Tenant? { histories[id]?.current }

    /// In any order.
    var tenants: [Tenant] { histories.values.compactMap(\.current) }

    func hasConnected(_ tenant: Tenant) -> Bool { histories[tenant.id]?.connected.contains(tenant.generation) ?? false }

    func lastRemoval(of id: String) -> UInt64? { histories[id]?.removals.values.max() }

    func standing(of id: String) -> TenantStanding {
        guard let history = histories[id] else { return .unknown }
        if let tenant = history.current { return .stored(notBefore: tenant.notBefore, tenant.limits) }
        return history.removals.isEmpty ? .unknown : .removed
    }

    /// The tenant after a PUT, which issues a token.
    func putting(_ id: String, _ change: TenantChange, now: UInt64) -> Tenant {
        var tenant = self[id] ?? Tenant(id: id, generation: histories[id]?.removals.count ?? 0, added: now)
        // Not just the time of the removal: a node that did not know it may have issued tokens since.
        if self[id] == nil, let removal = lastRemoval(of: id) { tenant.notBefore = max(now, removal + 1) }
        tenant.issued = max(tenant.issued, tenant.notBefore, now)
        tenant.limits.tunnels = change.tunnels ?? tenant.limits.tunnels
        tenant.limits.connections = change.connections ?? tenant.limits.connections
        return tenant
    }
}
