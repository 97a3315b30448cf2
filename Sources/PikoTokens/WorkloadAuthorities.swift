// SPDX-License-Identifier: MIT
// Selects the authority that verifies a workload's token, and explains its refusal. Values, any thread.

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

    /// One for each audience.
    var identities: [WorkloadIdentity] {
        (aud?.values ?? []).map { WorkloadIdentity(issuer: iss, audience: $0, subject: sub ?? "") }
    }
}

/// The authorities of `workloads` on one port.
///
/// Each pair of issuer and audience has an authority with its own keys and queue, so an issuer that is down delays no
/// other token. The unverified claims only select that authority, which then checks them itself. A token never causes a
/// request to a host that the configuration does not name.
struct WorkloadAuthorities: Sendable {
    private let list: WorkloadList
    private let trusts: Set<WorkloadIdentity>
    /// Includes the issuers that a reload has removed. Their tokens get a final refusal instead of "invalid token",
    /// after which a forward would keep its sessions waiting.
    private let issuers: Set<String>
    /// By `trust`. Only those that have an entry for this port.
    var authorities: [WorkloadIdentity: TokenAuthority] = [:]

    init(_ workloads: [WorkloadConfiguration] = [], replacing old: Self? = nil) {
        list = WorkloadList(workloads)
        trusts = Set(workloads.map(\.trust))
        issuers = Set(workloads.map(\.issuer)).union(old?.issuers ?? [])
    }

    /// The unverified claims of a token that names the issuer of a workload; nil for other tokens.
    func claims(of token: [UInt8]) -> WorkloadClaims? {
        guard !issuers.isEmpty, let claims = WorkloadClaims(JOSEText(token)), issuers.contains(claims.iss) else {
            return nil
        }
        return claims
    }

    private func identity(in claims: WorkloadClaims) -> WorkloadIdentity? {
        let trusted: [WorkloadIdentity] = claims.identities.filter { trusts.contains($0.trust) }
        return trusted.first { list[$0] != nil } ?? trusted.first
    }

    /// Returns nil if the token is for one of `others`, the port's remaining authorities.
    func authority(for claims: WorkloadClaims, others: [TokenAuthority]) throws(TokenFault) -> TokenAuthority? {
        if let identity = identity(in: claims) {
            guard let authority = authorities[identity.trust] else { throw .notPermitted }
            return authority
        }

        let audiences: [String] = claims.aud?.values ?? []
        guard others.contains(where: { $0.configuration.mayAccept(issuer: claims.iss, audiences: audiences) }) else {
            throw .unlistedAudience
        }
        return nil
    }

    /// Advice for the sender of a refused token. It quotes only the token, never the configuration.
    func hint(for claims: WorkloadClaims, refusedFor fault: TokenFault) -> String? {
        func quoted(_ claim: String) -> String {
            "\"\(UntrustedText.escaped(String(claim.unicodeScalars.prefix(255)), for: .terminal))\""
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
