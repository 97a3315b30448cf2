// SPDX-License-Identifier: MIT
// Key rotation on the upstream port: which secret signs a device's next token, and when a device must renew the one
// that it has. A new key signs only when all nodes sign with it. Any thread.

import PikoCore
import PikoEngine
import PikoRuntime
import Synchronization

/// The secrets with which a node signs the tokens of devices.
package final class SigningKeys: Sendable {
    /// Maximum number of fingerprints, which must fit into gossip.
    private static let maxPublished = FixedLimit.signingTenants.value
    private static let maxRenewals = 100_000
    /// How long all dials with an old token are refused, so that each listener returns with the new one.
    private static let refusal: TimeAmount = .seconds(5)
    /// Time until the next refusal. A device that cannot renew its token stays reachable meanwhile.
    private static let interval: TimeAmount = .hours(1)

    private let published = Mutex(
        (keys: KeyFingerprints(signing: [], all: "", layout: ""), since: Deadline.distantPast))
    /// When each token was refused first.
    private let renewals = Mutex<[String: Deadline]>([:])
    private let log: Log

    init(log: Log) { self.log = log }

    /// Identifies a secret. It is too short to confirm a guess of the secret.
    package static func id(of secret: String, tenant: String = "") -> String {
        String(TokenID.shortName(of: Array("piko key id \(tenant)".utf8), for: secret).prefix(6))
    }

    package var fingerprints: KeyFingerprints { published.withLock { $0.keys } }
    /// Time since the keys have changed.
    package var age: TimeAmount { Deadline.now - published.withLock { $0.since } }

    func configure(_ upstream: UpstreamConfiguration) {
        let tenants = upstream.tenants.map { (tenant: $0.id, auth: $0.auth) }.sorted { $0.tenant < $1.tenant }
        let sections = [(tenant: "", auth: upstream.auth)] + tenants
        // Sections in a rotation come first, in case there are too many.
        let signing = (sections.filter { $0.auth.secrets.count > 1 } + sections.filter { $0.auth.secrets.count == 1 })
            .prefix(Self.maxPublished).map { Self.id(of: $0.auth.secrets[0], tenant: $0.tenant) }
        if sections.count(where: { !$0.auth.secrets.isEmpty }) > Self.maxPublished { log.reached(.signingTenants) }
        let all = sections.flatMap { [$0.tenant, $0.auth.audience, $0.auth.issuer] + $0.auth.secrets.sorted() }
        let layout = sections.flatMap { [$0.tenant, $0.auth.audience, $0.auth.issuer, "\($0.auth.secrets.count)"] }
        let keys = KeyFingerprints(
            signing: signing, all: Self.id(of: all.joined(separator: "\n")),
            layout: Self.id(of: layout.joined(separator: "\n")))
        published.withLock { $0 = (keys, $0.keys.all == keys.all ? $0.since : .now) }
    }

    /// Whether to refuse a dial with this token now, which makes its device renew it.
    package func demandsRenewal(of tokenID: String) -> Bool {
        let now = Deadline.now
        return renewals.withLock { renewals in
            if let first = renewals[tokenID], now < first + Self.interval { return now < first + Self.refusal }
            if renewals.count >= Self.maxRenewals { renewals = [:] }
            renewals[tokenID] = now
            return true
        }
    }
}

extension AuthConfiguration {
    /// The secret that has verified the bearer's token; nil if it is none of this section's.
    package func secret(of bearer: TokenBearer) -> String? { secrets.first { SigningKeys.id(of: $0) == bearer.signer } }
}

extension UpstreamConfiguration {
    /// - Parameter tenant: empty for none.
    package func auth(of tenant: String) -> AuthConfiguration { tenants.first { $0.id == tenant }?.auth ?? auth }
}
