// SPDX-License-Identifier: MIT
// Finds the entry of `workloads` that an unverified token names, and explains a refusal. It runs on the loops for the
// tokens of any client, so it compares bytes, and its work is bounded. Pure.

import PikoCore

/// The standard claims of a token. `piko` claims are not decoded, so nothing in them can reach a workload's grant.
struct WorkloadClaims: Decodable {
    let iss: String
    let aud: JOSEText.Claims.Audience?
    let sub: String?
    let exp: Double?
    let nbf: Double?
    let iat: Double?

    /// Returns nil for a token that a shared secret has signed: platforms publish their keys.
    init?(_ text: JOSEText?) {
        guard let text, !text.header.alg.hasPrefix("HS"), let claims = text.claims(as: Self.self),
            [claims.exp, claims.nbf, claims.iat].allSatisfy({ $0?.isFinite ?? true })
        else { return nil }
        self = claims
    }

    var isOversized: Bool { TokenClaims.isOversized(subject: sub, audiences: aud?.values ?? []) }

    /// One for each audience.
    var identities: [WorkloadIdentity] {
        (aud?.values ?? []).map { WorkloadIdentity(issuer: iss, audience: $0, subject: sub ?? "") }
    }
}

struct WorkloadMatcher: Sendable {
    private let list: WorkloadList
    private let trusts: Set<WorkloadIdentity>
    /// Includes the issuers that a reload has removed. Their tokens get a final refusal instead of "invalid token",
    /// after which a forward would keep its sessions waiting.
    private let issuers: Set<[UInt8]>

    init(_ workloads: [WorkloadConfiguration] = [], replacing old: Self? = nil) {
        list = WorkloadList(workloads)
        trusts = Set(workloads.map(\.trust))
        issuers = Set(workloads.map { Array($0.issuer.utf8) }).union(old?.issuers ?? [])
    }

    /// The unverified claims of a token that names the issuer of a workload; nil for other tokens.
    func claims(of token: [UInt8]) -> WorkloadClaims? {
        guard !issuers.isEmpty, let claims = WorkloadClaims(JOSEText(token)) else { return nil }
        return issuers.contains(Array(claims.iss.utf8)) ? claims : nil
    }

    /// The identity with a listed subject, or else one with a listed audience.
    func identity(in claims: WorkloadClaims) -> WorkloadIdentity? {
        guard !claims.isOversized else { return nil }
        let trusted: [WorkloadIdentity] = claims.identities.filter { trusts.contains($0.trust) }
        return trusted.first { list[$0] != nil } ?? trusted.first
    }

    /// Advice for the sender of a refused token. It quotes only the token, never the configuration.
    func hint(for claims: WorkloadClaims, refusedFor fault: TokenFault) -> String? {
        func quoted(_ claim: String) -> String {
            "\"\(UntrustedText.escaped(String(claim.unicodeScalars.prefix(255)), for: .terminal))\""
        }

        if claims.isOversized {
            return "a token can have \(TokenClaims.maxAudiences) audiences, and a subject of "
                + "\(TokenClaims.maxSubjectBytes) bytes"
        }
        if fault == .unlistedAudience {
            return "no workload lists the audience \(quoted(claims.aud?.values.joined(separator: ", ") ?? ""))"
        }
        guard let identity = identity(in: claims) else { return nil }
        return switch fault {
        case .unlistedSubject: "no workload lists the subject \(quoted(identity.subject))"
        case .notPermitted: "check reach or serve in the workload of the subject \(quoted(identity.subject))"
        case .expired: "rewrite the token file with a new token from the platform before the old one expires"
        case .invalid where claims.exp == nil: "the token of a workload needs the claim exp"
        case .unknownKey: "the token's key is not among those that the node has of \(quoted(identity.issuer))"
        case .keysUnavailable: "the node could not fetch the keys of the issuer \(quoted(identity.issuer))"
        default: nil
        }
    }
}
