// SPDX-License-Identifier: MIT
// The configuration sections that must be equal on all nodes, and their fingerprints. Each section has a public part
// and a secret part. Nodes of different versions compare fingerprints, so the text that is hashed for a section must
// never change. Publish a new configuration key as a new section. Pure.

import PikoCore

/// Digests of a node's configuration, by section. They are only compared, and never shown.
struct SettingsFingerprints: Codable, Equatable, Sendable {
    var sections: [String: String] = [:]
    /// Digests of the sections' secrets. They are gossiped in `SecretFingerprints`, and only if gossip is encrypted.
    var secrets: [String: String] = [:]

    private enum CodingKeys: String, CodingKey { case sections }

    init() {}

    /// - Parameter digest: a short hash of a text.
    init(_ configuration: ServerConfiguration, digest: (String) -> String) {
        sections = configuration.sharedSections.mapValues { digest(Self.joinLengthPrefixed($0)) }
        guard !configuration.cluster.gossip.keys.isEmpty else { return }
        secrets = configuration.sharedSecrets.mapValues { digest(Self.joinLengthPrefixed($0)) }
    }

    /// Prefixes each part with its length, so that different lists never give the same text.
    fileprivate static func joinLengthPrefixed(_ parts: [String]) -> String {
        parts.map { "\($0.utf8.count):\($0)" }.joined()
    }

    /// Like `joinLengthPrefixed`, but the result does not depend on the order of the parts or on duplicates.
    fileprivate static func joinAsSet(_ parts: [String]) -> String {
        joinLengthPrefixed(Set(parts).sorted())
    }
}

extension ServerConfiguration {
    private typealias Fingerprints = SettingsFingerprints

    /// The non-secret settings that must be equal on all nodes, by section. Listen addresses, paths, limits and
    /// timeouts are left out, because they may differ.
    fileprivate var sharedSections: [String: [String]] {
        [
            "access": access.map(\.sharedText),
            "address": proxy.auth.server.map { [$0.url.description, $0.pin.description] } ?? [],
            "serve": serve.map(\.sharedText),
            "domain": [domain],
            "hosts": [
                Fingerprints.joinAsSet(
                    hosts.map { Fingerprints.joinLengthPrefixed([$0.host.lowercased(), $0.endpointID]) })
            ],
            "login": [login.issuer, login.clientID, "\(login.trustEmail)"],
            "notify.url": ["\(notify.url.isEmpty)"],
            "proxy.auth": proxy.auth.sharedParts,
            "proxy.domains": [Fingerprints.joinAsSet(proxy.domains.map { $0.lowercased() })],
            "proxy.public_url": [proxy.publicURL?.description ?? ""],
            "proxy.allowed_origins": [Fingerprints.joinAsSet(proxy.allowedOrigins)],
            "proxy.shared_caching": [Fingerprints.joinAsSet(proxy.sharedCaching)],
            "proxy.tcp_must_be_declared": ["\(proxy.tcpMustBeDeclared)"],
            "upstream.auth": upstream.auth.sharedParts,
            "upstream.tenants": [Fingerprints.joinAsSet(upstream.tenants.map(\.sharedText))],
            "upstream.allowed_origins": [Fingerprints.joinAsSet(upstream.allowedOrigins)],
            "upstream.allow_devices_without_id": ["\(upstream.allowDevicesWithoutID)"],
            "admin.auth": admin.auth.sharedParts,
            "admin.allow": [Fingerprints.joinAsSet(admin.allow)],
            "workloads": [Fingerprints.joinAsSet(workloads.map(\.sharedText))],
        ]
    }

    fileprivate var sharedSecrets: [String: [String]] {
        [
            "login": [login.clientSecret],
            "notify.url": [notify.url.trimmed],
            "proxy.auth": proxy.auth.secretParts,
            "upstream.auth": upstream.auth.secretParts,
            "upstream.tenants": [
                Fingerprints.joinAsSet(
                    upstream.tenants.map { Fingerprints.joinLengthPrefixed([$0.id] + $0.auth.secretParts) })
            ],
            "admin.auth": admin.auth.secretParts,
        ]
    }
}

extension TenantConfiguration {
    fileprivate var sharedText: String {
        SettingsFingerprints.joinLengthPrefixed(
            [id, SettingsFingerprints.joinAsSet(endpoints)] + auth.sharedParts)
    }
}

extension WorkloadConfiguration {
    fileprivate var sharedText: String {
        SettingsFingerprints.joinLengthPrefixed(
            [name, issuer, audience] + [subjects, reach, serve].map(SettingsFingerprints.joinAsSet))
    }
}

extension AccessRule {
    fileprivate var sharedText: String {
        SettingsFingerprints.joinLengthPrefixed(
            [endpoints, allow, networks].map(SettingsFingerprints.joinAsSet) + ["\(preflight)"])
    }
}

extension AuthConfiguration {
    fileprivate var sharedParts: [String] {
        let keys = [rsaPublicKey, ecdsaPublicKey].map { String(decoding: $0.utf8.filter { $0 > 0x20 }, as: UTF8.self) }
        let flags = [secrets.isEmpty, jwks.endpoint.isEmpty, requireEndpoints ?? requiresClaim].map { String($0) }
        return keys + [audience, issuer] + flags
    }

    /// The secrets to compare. They include the key set's URL, which may contain a password. A `file:` URL is left out,
    /// because paths may differ between nodes.
    fileprivate var secretParts: [String] {
        [
            SettingsFingerprints.joinAsSet(secrets),
            jwks.endpoint.hasPrefix("file:") ? "" : jwks.endpoint,
        ]
    }
}
