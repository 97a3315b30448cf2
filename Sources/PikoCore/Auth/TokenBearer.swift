// SPDX-License-Identifier: MIT
// Who has a token, and which one: the names under which an operator finds the bearer and locks it out. A plain value.

/// The names of a token's bearer.
public struct TokenBearer: Equatable, Sendable {
    /// Whom the token is for (`sub`): a person, an agent or a device. nil: whoever has it.
    public var subject: String?
    /// The id that the issuer gave the token (`jti`).
    public var issuedID: String?
    /// An id that every token has, also if its issuer gave it none: `token-` and 10 characters.
    public var tokenID = ""
    /// The id of the token with which a device got this one.
    public var key: String?
    /// When the token was made; nil: unknown.
    public var issuedAt: WallTime?
    /// The id of the configured HMAC secret that has verified the token; nil for all other keys.
    public var signer: String?
    /// `piko.tenant`: the token is for the endpoints of this tenant only.
    public var tenant: String?
    /// `piko.generation`: how many removals of that tenant the node knew that has signed the token.
    public var generation: Int?

    public init() {}

    /// Somebody who has logged in.
    init(_ identity: Identity) {
        subject = identity.account
        issuedID = identity.subject
    }

    /// How the status pages call the bearer.
    public var name: String { subject ?? tokenID }

    /// The token that let the bearer in first.
    public var firstKey: String { key ?? tokenID }

    /// Whether it is a device with a token of its own.
    public var isDevice: Bool { key != nil && subject != nil }

    /// The name that revokes a tenant, and no subject that is called like it.
    public static func name(ofTenant id: String) -> String { "tenant:\(id)" }

    /// All names under which the bearer can be locked out.
    public var names: [BearerName] {
        [tokenID, subject, issuedID, tenant, tenant.map(Self.name(ofTenant:))].compactMap { $0 }
            .filter { !$0.isEmpty }.map { BearerName($0) }
    }
}

extension ShareOwner {
    /// - Parameter tenant: empty for none.
    public init(tenant: String, bearer: TokenBearer? = nil) {
        let name = bearer.map { $0.isDevice ? "key \($0.firstKey)" : "subject \($0.name)" }
        self = (tenant.isEmpty ? name : "tenant \(tenant)").map(Self.init(name:)) ?? .unknown
    }
}
