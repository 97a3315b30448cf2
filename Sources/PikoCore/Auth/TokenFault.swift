// SPDX-License-Identifier: MIT
// Why a token is rejected: the text for the client and the label for the counter. A plain value, usable on any thread.

/// Why a port that requires tokens rejected a request.
public enum TokenFault: UInt8, Error, Sendable, CaseIterable {
    /// The request has neither of the two fields.
    case missing
    /// A field has no space, or was sent more than once.
    case malformed
    /// The scheme is not `Bearer`.
    case unsupportedType
    /// The token is unreadable.
    case invalid
    /// Clients and counters get these as `invalid`. Only the list of problems shows their `reason`.
    case badSignature, unknownKey, notYetValid, otherAudience, oversizedClaim, unlistedIssuer, longLifetime
    case expired
    case unknownTenant
    /// The token is valid, but not for this endpoint.
    case notPermitted
    /// No key set could be read yet. The client may succeed if it retries later.
    case keysUnavailable
    /// The queue of tokens to verify is full. The client may succeed if it retries later.
    case overloaded
    /// The token, or whom it is for, was locked out.
    case revoked
    /// The token names a tenant, and the node has not read the shared table yet. The client may succeed later.
    case tenantsUnavailable
    /// The token of an agent is from before a removal of its tenant.
    case removedTenant
    /// A claim, such as the subject, has a control character.
    case controlCharacter
    /// The token names the issuer of a workload, but no entry has its subject or its audience. Clients and counters get
    /// these two as `notPermitted`.
    case unlistedSubject, unlistedAudience
    /// A key set has verified the token, but its `piko` claim names nothing. Counters get it as `notPermitted`.
    case missingClaim

    /// The faults that clients and counters can tell apart.
    public static var disclosedCases: [TokenFault] { allCases.filter { $0.disclosed == $0 } }

    /// What a client may learn.
    public var disclosed: TokenFault {
        switch self {
        case .badSignature, .unknownKey, .notYetValid, .otherAudience, .oversizedClaim: .invalid
        case .unlistedIssuer, .longLifetime: .invalid
        case .unlistedSubject, .unlistedAudience, .missingClaim: .notPermitted
        default: self
        }
    }

    /// For operators.
    public var reason: StaticString {
        switch self {
        case .badSignature: "invalid token (no configured key matches its signature)"
        case .unknownKey: "invalid token (its key is not in the JSON Web Key Set)"
        case .notYetValid: "invalid token (not valid yet: its nbf claim is ahead of the node's clock)"
        case .otherAudience: "invalid token (wrong audience or issuer)"
        case .oversizedClaim: "invalid token (its subject is too long, or it has too many audiences)"
        case .unlistedIssuer: "invalid token (no workload lists its issuer)"
        case .longLifetime: "invalid token (the token of a workload lasts over seven days)"
        case .unlistedSubject: "endpoint not permitted (no workload lists the token's subject)"
        case .unlistedAudience: "endpoint not permitted (no workload lists the token's audience)"
        default: text
        }
    }

    public var status: UInt16 {
        self == .keysUnavailable || self == .overloaded || self == .tenantsUnavailable ? 503 : 401
    }

    /// The `error` field of the response; plain ASCII without quotes.
    public var text: StaticString {
        switch self {
        case .missing: "missing authorization"
        case .malformed: "invalid authorization"
        case .unsupportedType: "unsupported auth type"
        case .invalid, .badSignature, .unknownKey, .notYetValid, .otherAudience, .oversizedClaim: "invalid token"
        case .unlistedIssuer, .longLifetime: "invalid token"
        case .expired: "expired token"
        case .unknownTenant: "unknown tenant"
        case .notPermitted, .unlistedSubject, .unlistedAudience: "endpoint not permitted"
        case .missingClaim: "token without the claim piko.endpoints"
        case .keysUnavailable: "token keys unavailable"
        case .overloaded: "too many tokens at once"
        case .revoked: "revoked token"
        case .tenantsUnavailable: "tenants not read yet"
        case .removedTenant: "tenant was removed"
        case .controlCharacter: "control character in a claim of the token"
        }
    }

    /// The label of the counter.
    public var label: String {
        switch self {
        case .missing: "missing"
        case .malformed: "malformed"
        case .unsupportedType: "unsupported_type"
        case .invalid, .badSignature, .unknownKey, .notYetValid, .otherAudience, .oversizedClaim: "invalid"
        case .unlistedIssuer, .longLifetime: "invalid"
        case .expired: "expired"
        case .unknownTenant: "unknown_tenant"
        case .notPermitted, .unlistedSubject, .unlistedAudience, .missingClaim: "not_permitted"
        case .keysUnavailable: "keys_unavailable"
        case .overloaded: "overloaded"
        case .revoked: "revoked"
        case .tenantsUnavailable: "tenants_unavailable"
        case .removedTenant: "removed_tenant"
        case .controlCharacter: "control_character"
        }
    }
}
