// SPDX-License-Identifier: MIT
// Which tenants may serve an endpoint: a name belongs to the tenants with the most specific pattern for it. A plain
// value.

public struct TenantNames: Sendable {
    /// The patterns of each tenant. A tenant without any may serve every endpoint, and owns none.
    private var patterns: [String: [EndpointPattern]] = [:]
    /// The tenants by pattern, in lower case: host names have no case, so `ACME-web` can get requests for `acme-web`.
    private var owners: [String: [String]] = [:]

    public init(_ tenants: [TenantConfiguration]) {
        for tenant in tenants {
            patterns[tenant.id] = tenant.endpoints.compactMap { EndpointPattern($0) }
            for text in Set(tenant.endpoints.map { $0.lowercased() }) { owners[text, default: []].append(tenant.id) }
        }
    }

    var isEmpty: Bool { patterns.isEmpty }

    public func contains(_ tenant: String) -> Bool { patterns[tenant] != nil }

    func hasPatterns(_ tenant: String) -> Bool { patterns[tenant]?.isEmpty == false }

    /// A tenant with this id, or with one of the names that a tenant of the shared table with this id would own. The
    /// pattern `*` stands for the names that are left over, so it is no conflict.
    public func conflict(with id: String) -> String? {
        let overlapping = owners.filter { text, _ in
            guard text.hasSuffix("*") else { return TenantID.owning(text) == id }
            let stem = String(text.dropLast())
            return !stem.isEmpty && (id.hasPrefix(stem) || TenantID.owning(stem) == id)
        }
        return (patterns.keys.filter { $0.lowercased() == id } + overlapping.values.joined()).min()
    }

    /// - Parameter endpoint: nil to ask only whether the tenant exists.
    public func permit(_ endpoint: String?, to tenant: String) -> Bool {
        guard let own = patterns[tenant] else { return false }
        guard let endpoint, !own.isEmpty else { return true }
        let matching = Set(Self.patterns(matching: endpoint))
        guard own.contains(where: { matching.contains($0.text) }) else { return false }
        return Self.patterns(matching: endpoint.lowercased()).lazy.compactMap { owners[$0] }.first?.contains(tenant)
            ?? false
    }

    /// All patterns that match a name, the most specific first. A pattern for an endpoint also matches its routes.
    private static func patterns(matching name: String) -> [String] {
        [name, name + "*"]
            + name.indices.reversed().flatMap { end in
                (name[end] == "/" ? [String(name[..<end])] : []) + [name[..<end] + "*"]
            }
    }

    /// One sentence for each pattern whose names also match a pattern of another tenant.
    var overlaps: [String] {
        owners.sorted { $0.key < $1.key }.flatMap { text, tenants in
            let names = tenants.prefix(3).joined(separator: " and ") + (tenants.count > 3 ? " and others" : "")
            let shared = tenants.count > 1 ? ["\(names) share \(text)"] : []
            let stem = text.hasSuffix("*") ? String(text.dropLast()) : text
            let wider = Self.patterns(matching: stem).dropFirst(stem == text ? 1 : 2).lazy.compactMap { other in
                owners[other]?.first { !tenants.contains($0) }.map {
                    "\(text) belongs to \(names), not to \($0) (\(other))"
                }
            }
            return shared + wider.prefix(1)
        }
    }
}
