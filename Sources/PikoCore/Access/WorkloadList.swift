// SPDX-License-Identifier: MIT
// Finds the entry of `workloads` for a token, for verification and for `Permissions`. Plain values.

/// The claims that identify a workload. They are compared as bytes, because `==` of strings would equate different
/// Unicode spellings, which an issuer may give to different users.
public struct WorkloadIdentity: Hashable, Sendable {
    public let issuer: String
    public let audience: String
    public let subject: String

    public init(issuer: String, audience: String, subject: String) {
        self.issuer = issuer
        self.audience = audience
        self.subject = subject
    }

    /// As `WorkloadConfiguration.trust`.
    public var trust: Self { Self(issuer: issuer, audience: audience, subject: "") }

    public static func == (one: Self, other: Self) -> Bool {
        one.subject.utf8.elementsEqual(other.subject.utf8) && one.issuer.utf8.elementsEqual(other.issuer.utf8)
            && one.audience.utf8.elementsEqual(other.audience.utf8)
    }

    public func hash(into hasher: inout Hasher) {
        for var text in [issuer, audience, subject] {
            text.withUTF8 { hasher.combine(bytes: UnsafeRawBufferPointer($0)) }
            hasher.combine(text.utf8.count)
        }
    }
}

public struct WorkloadList: Sendable {
    private let entries: [WorkloadIdentity: WorkloadConfiguration]

    public init(_ workloads: [WorkloadConfiguration] = []) {
        entries = Dictionary(workloads.flatMap { entry in entry.identities.map { ($0, entry) } }) { first, _ in first }
    }

    public subscript(identity: WorkloadIdentity) -> WorkloadConfiguration? { entries[identity] }

    /// Whether any token permits a client to use an endpoint, or at least this target of it.
    func permits(_ grant: TokenGrant, toReach endpoint: String, target: NetworkTarget? = nil) -> Bool {
        let reach: [String]? = grant.bearer.workload == nil ? nil : entry(of: grant)?.reach ?? []
        if reach.map({ Self.matches(endpoint, patterns: $0) }) ?? grant.permits(endpoint) { return true }
        guard let target else { return false }
        return (reach ?? grant.endpoints).contains { target.isGranted(by: $0, at: endpoint) }
    }

    /// Whether a workload may serve an endpoint. A nil endpoint stands for a shared connection.
    func permits(_ grant: TokenGrant, toServe endpoint: String?) -> Bool {
        let patterns: [String] = entry(of: grant)?.serve ?? []
        return endpoint.map { Self.matches($0, patterns: patterns) } ?? !patterns.isEmpty
    }

    /// A workload's grant names no endpoints. Its current entry decides, so a reload also applies to open connections.
    private func entry(of grant: TokenGrant) -> WorkloadConfiguration? {
        // A renamed entry is another principal, which has other revocations.
        grant.bearer.workload.flatMap { entries[$0] }.flatMap { $0.principal == grant.bearer.subject ? $0 : nil }
    }

    /// As in a token, an endpoint includes its routes.
    private static func matches(_ endpoint: String, patterns: [String]) -> Bool {
        patterns.contains { EndpointPattern($0)?.matches(endpoint) == true || endpoint.hasPrefix("\($0)/") }
    }
}
