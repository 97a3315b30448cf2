// SPDX-License-Identifier: MIT
// Whose problem it is: a tenant's or the cluster's. Pure.

import PikoCore

extension Problem {
    /// An offline or refused agent knows its tenant better than the directory, which may lack its endpoints.
    mutating func attribute(to agents: [FleetAgent.StableIdentity]) {
        if agents.allSatisfy({ !$0.tenant.isEmpty }) { tenants = Set(agents.map(\.tenant)) }
    }
}

extension ClusterProblemList {
    /// A symptom that most owners share is the cluster's, for example after a signing key was removed. So is one
    /// that has too many endpoints for gossip, because its extent is unknown.
    static func assignOwners(
        to problems: inout [Problem], owners: [String: FairShareOwner], nodes: [NodeDiagnosticFacts]
    ) {
        lazy var total = Set(owners.values).count
        for (index, problem) in problems.enumerated() {
            if let owner = problem.endpoints.first.flatMap({ owners[$0] }) { problems[index].owner = owner }

            let affected = max(problem.tenants.count, Set(problem.endpoints.compactMap { owners[$0] }).count)
            guard affected >= groupSize else { continue }

            let isTruncated = nodes.contains { $0.shortened.contains(problem.kind.rawValue) }
            if isTruncated || affected * 2 > total { problems[index].isOfCluster = true }
        }
    }
}

/// The list of problems, counted by tenant. A merged entry counts once for each tenant that it affects.
struct TenantProblemCounts {
    struct Series: Hashable {
        /// Empty for the cluster.
        var tenant: String
        let kind: Problem.Kind
        let level: Problem.Level
    }

    private(set) var counts: [Series: Int] = [:]
    private(set) var hasReachedLimit = false

    /// - Parameters:
    ///   - problems: the worst first, so that warnings displace no critical problem.
    ///   - limit: the maximum number of series with a tenant. Further problems count as the cluster's.
    init(_ problems: [Problem], limit: Int, tenantOfEndpoint: (String) -> String?) {
        var room = limit
        for problem in problems {
            var tenants = problem.tenants
            if tenants.isEmpty { tenants = Set(problem.endpoints.map { tenantOfEndpoint($0) ?? "" }) }
            if tenants.isEmpty || problem.isOfCluster { tenants = [""] }

            for tenant in tenants.sorted() {
                var series = Series(tenant: tenant, kind: problem.kind, level: problem.level)
                if !tenant.isEmpty, counts[series] == nil {
                    room -= 1
                    if room < 0 { series.tenant = "" }
                }
                counts[series, default: 0] += 1
            }
        }
        hasReachedLimit = room < 0
    }
}
