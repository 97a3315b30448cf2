// SPDX-License-Identifier: MIT
// An element of `workloads`. A plain value; WorkloadKeys defines the keys that set it.

/// A CI job or a pod that authenticates with its platform's OpenID Connect (OIDC) token.
public struct WorkloadConfiguration: Equatable, Sendable {
    public var name: String = ""
    public var issuer: String = ""
    public var audience: String = ""
    public var subjects: [String] = []
    /// The endpoints that it may use as a client, and serve as an agent (EndpointPattern).
    public var reach: [String] = []
    public var serve: [String] = []
    /// The URL of the issuer's key set. Empty: found by OIDC discovery.
    public var keySetURL: String = ""

    public init() {}

    /// Its name in revocations, status pages and logs.
    public var principal: String { "workload:\(name)" }

    /// What selects the keys. The issuer alone does not, because private Kubernetes clusters share one issuer name.
    public var trust: WorkloadIdentity { WorkloadIdentity(issuer: issuer, audience: audience, subject: "") }

    public var identities: [WorkloadIdentity] {
        subjects.map { WorkloadIdentity(issuer: issuer, audience: audience, subject: $0) }
    }
}
