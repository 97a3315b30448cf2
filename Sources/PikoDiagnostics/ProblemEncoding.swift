// SPDX-License-Identifier: MIT
// The list of problems for programs: as JSON on the admin port, and as metrics. Pure.

import PikoCore
import PikoRuntime

extension JSONValue {
    init(_ list: ClusterProblemList) {
        self = .object([
            ("problems", .list(list.entries.map(JSONValue.init))), ("omitted", .number(UInt64(max(list.omitted, 0)))),
        ])
    }

    /// The first `limit` problems of a scope, for the dashboard. Each entry names only a few endpoints and tenants.
    init(_ list: ClusterProblemList, in scope: DashboardScopeFilter, limit: Int, tenants: EndpointTenantResolver) {
        let maxNames = 5
        let found = list.all.filter(scope.contains)
        let shown = (scope.endpoints == nil ? list.entries : found).prefix(min(limit, ClusterProblemList.maxEntries))
        let entries = shown.map { problem -> JSONValue in
            let owners = Set(problem.endpoints.compactMap(tenants.tenant(of:))).sorted()
            var short = problem
            short.endpoints = Array(problem.endpoints.prefix(maxNames))
            let more: [(String, JSONValue)] = [
                ("endpoint_count", .number(UInt64(problem.endpoints.count))),
                ("tenants", .list(owners.prefix(maxNames).map { .text($0) })),
                ("tenant_count", .number(UInt64(owners.count))),
            ]
            guard case .object(let fields) = JSONValue(short) else { return .null }
            return .object(fields + more)
        }
        self = .object([("problems", .list(entries)), ("omitted", .number(UInt64(found.count - entries.count)))])
    }

    func adding(_ addresses: NodeAddresses) -> JSONValue {
        guard case .object(let fields) = self else { return self }
        return .object(fields + [("addresses", .object(addresses.byID.map { ($0, .text($1)) }))])
    }

    /// Encodes one problem as a JSON object. Its field `since` is in seconds since 1970.
    init(_ problem: Problem) {
        self = .object([
            ("kind", .text(problem.kind.rawValue)), ("subject", .text(problem.subject)),
            ("level", .text(problem.level.rawValue)), ("problem", .text(problem.what)), ("why", .text(problem.why)),
            ("advice", .text(problem.advice)), ("command", .text(problem.command)),
            ("since", problem.since.map { .number(min($0.wholeUnixSeconds, 1_000_000_000_000_000)) } ?? .null),
            ("endpoints", .list(problem.endpoints.prefix(100).map { .text($0) })),
        ])
    }
}

extension PrometheusText {
    mutating func add(_ problems: TenantProblemCounts) {
        begin("piko_tenant_problems", .gauge, "Current problems by tenant. The tenant is empty for the cluster's own.")
        let sorted = problems.counts.sorted {
            ($0.key.tenant, $0.key.kind.rawValue, $0.key.level) < ($1.key.tenant, $1.key.kind.rawValue, $1.key.level)
        }
        for (series, count) in sorted {
            let labels = [("tenant", series.tenant), ("kind", series.kind.rawValue), ("level", series.level.rawValue)]
            sample(labels, count)
        }
    }

    /// Adds the gauge `piko_problems`, with one sample for each kind and level. Piko 0.9 does not have this metric.
    mutating func add(_ list: ClusterProblemList) {
        begin("piko_problems", .gauge, "Entries of 'piko server status problems', by kind and level.")
        for kind in Problem.Kind.allCases {
            for level in Problem.Level.allCases {
                sample([("kind", kind.rawValue), ("level", level.rawValue)], list.count(of: kind, level: level))
            }
        }
    }
}
