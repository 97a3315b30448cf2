// SPDX-License-Identifier: MIT
// Which tenants may serve an endpoint: a name belongs to the tenants with the most specific pattern for it. A plain
// value.

public struct TenantEndpointPatterns: Sendable {
    /// The patterns of each tenant. A tenant without any may serve every endpoint, and owns none.
    private var patterns: [String: [EndpointPattern]] = [:]
    /// The tenants by pattern, in lower case: host names ignore case, so `ACME-web` can get requests for `acme-web`.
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

    /// Returns a tenant of the configuration file that conflicts with a new tenant `id` in the shared table. It
    /// conflicts if it has the same id, or a pattern for endpoints that the new tenant would own. The catch-all pattern
    /// `*` never conflicts.
    public func conflictingTenant(with id: String) -> String? {
        let overlapping = owners.filter { Self.overlaps(pattern: $0.key, tenant: id) }
        return (patterns.keys.filter { $0.lowercased() == id } + overlapping.values.joined()).min()
    }

    /// Whether a pattern in lower case, other than `*`, matches an endpoint of a tenant of the shared table.
    fileprivate static func overlaps(pattern: String, tenant id: String) -> Bool {
        guard pattern.hasSuffix("*") else { return TenantID.candidateOwner(ofEndpoint: pattern) == id }
        let stem = String(pattern.dropLast())
        return !stem.isEmpty && (id.hasPrefix(stem) || TenantID.candidateOwner(ofEndpoint: stem) == id)
    }

    /// - Parameter endpoint: nil to ask only whether the tenant exists.
    public func allowsServing(_ endpoint: String?, by tenant: String) -> Bool {
        guard let own = patterns[tenant] else { return false }
        guard let endpoint, !own.isEmpty else { return true }

        let matching = Set(Self.patterns(matching: endpoint))
        guard own.contains(where: { matching.contains($0.text) }) else { return false }
        return Self.patterns(matching: endpoint.lowercased()).lazy.compactMap { owners[$0] }.first?.contains(tenant)
            ?? false
    }

    /// The tenant with the most specific pattern for an endpoint. The pattern `*` makes no tenant an owner.
    public func owner(of endpoint: String) -> String? {
        guard !owners.isEmpty else { return nil }
        return Self.patterns(matching: endpoint.lowercased()).dropLast().compactMap { owners[$0]?.first }.first
    }

    /// All patterns that match a name, the most specific first. A pattern for an endpoint also matches its routes.
    private static func patterns(matching name: String) -> [String] {
        [name, name + "*"]
            + name.indices.reversed().flatMap { end in
                (name[end] == "/" ? [String(name[..<end])] : []) + [name[..<end] + "*"]
            }
    }

    /// One warning text for each endpoint pattern that overlaps with a pattern of another tenant.
    package var overlaps: [String] {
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

extension ServerConfiguration {
    /// Whether a custom domain leads to an endpoint that this tenant would own.
    public func hasCustomDomain(ofTenant id: String) -> Bool {
        hosts.contains { TenantID.candidateOwner(ofEndpoint: $0.endpointID) == id }
    }

    /// Describes each setting that makes an endpoint of this tenant public. The operator may have written the setting
    /// for an endpoint of their own with the same name.
    public func settingsThatExpose(tenant id: String) -> [String] {
        var settings: [String] = []
        for host in hosts where TenantID.candidateOwner(ofEndpoint: host.endpointID) == id {
            settings.append("hosts routes \(host.host) to \(host.endpointID)")
        }
        for port in ports where TenantID.candidateOwner(ofEndpoint: port.endpointID) == id {
            settings.append("ports routes \(port.addr) to \(port.endpointID)")
        }

        for text in access.filter(\.allowsEveryone).flatMap(\.endpoints) {
            guard let scope = EndpointRoutePattern(text),
                TenantEndpointPatterns.overlaps(pattern: scope.endpoints.text, tenant: id)
            else {
                continue
            }
            settings.append("access opens \(text) to everyone")
        }

        return settings.map { "\($0), which the tenant \(id) can serve" }
    }
}
