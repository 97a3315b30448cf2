// SPDX-License-Identifier: MIT
// The names by which an operator finds and revokes a token or its holder. A plain value.

public struct TokenIdentifiers: Equatable, Sendable {
    /// The `sub` claim: a user, an agent or a device. nil if the token has none.
    public var subject: String?
    /// The id that the issuer gave the token (`jti`).
    public var issuedID: String?
    /// An id that every token has, even without `jti`: `token-` and 10 characters.
    public var tokenID = ""
    /// For a device: the id of the enrolment key with which it got this token.
    public var key: String?
    /// When the token was issued; nil if unknown.
    public var issuedAt: WallTime?
    /// The id of the configured HMAC secret that has verified the token or vouches for it; nil for all other keys.
    public var signer: String?
    /// `piko.tenant`: the token is for the endpoints of this tenant only.
    public var tenant: String?
    /// `piko.generation`: how often that tenant had been removed when a node signed the token.
    public var generation: Int?
    /// The SHA-256 of the whole token in hex, if it is a tenant's token that gets a record; else nil.
    public var digest: String?
    /// What the token of a workload says. `subject` is then the workload's principal.
    public var workload: WorkloadIdentity?

    public init() {}

    /// The identifiers of a user who has logged in with single sign-on.
    init(_ identity: SSOIdentity) {
        subject = identity.account
        issuedID = identity.subject
    }

    /// The name that status pages show.
    public var name: String { subject ?? tokenID }

    /// The first 255 characters of `name`.
    public var shortName: String { name.utf8.count <= 255 ? name : String(name.prefix(255)) }

    /// The id of a device's enrolment key, or else that of the token itself.
    public var firstKey: String { key ?? tokenID }

    /// Whether it is a device with a token of its own.
    public var isDevice: Bool { key != nil && subject != nil }

    /// The name under which a tenant is revoked. Its prefix keeps it from matching a subject with the same name.
    public static func revocationName(ofTenant id: String) -> String { "tenant:\(id)" }

    /// All names under which the bearer can be revoked.
    public var names: [PrincipalName] {
        [tokenID, subject, issuedID, tenant, tenant.map(Self.revocationName(ofTenant:))].compactMap { $0 }
            .filter { !$0.isEmpty }.map { PrincipalName($0) }
    }
}

extension FairShareOwner {
    /// - Parameter tenant: empty for none.
    public init(tenant: String, bearer: TokenIdentifiers? = nil) {
        let name = bearer.map { $0.isDevice ? "key \($0.firstKey)" : "subject \($0.name)" }
        self = (tenant.isEmpty ? name : "tenant \(tenant)").map(Self.init(name:)) ?? .unknown
    }
}
