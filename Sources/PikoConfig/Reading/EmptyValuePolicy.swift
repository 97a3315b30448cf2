// SPDX-License-Identifier: MIT
// Decides when an empty value in a file counts as unset: only if that disables no protection. Pure.

import PikoCore

struct EmptyValuePolicy {
    /// The paths of the keys that have a value, in the file or as flags.
    var given: [String] = []

    /// The keys of an `auth` section. Each of them makes the port require tokens.
    private static let tokenKeys = ["hmac_secret_key", "rsa_public_key", "ecdsa_public_key", "jwks.endpoint"]
    /// The lists to which `secret_file` adds derived keys.
    private static let derivedLists: Set = [
        "proxy.auth.hmac_secret_keys", "upstream.auth.hmac_secret_keys", "admin.auth.hmac_secret_keys",
        "cluster.gossip.keys",
    ]
    /// Keys that protect no port: a client's own credentials, and optional extras.
    private static let optional: Set = [
        "connect.token", "connect.token_file", "connect.tls.cert", "connect.tls.key", "proxy.error_page",
        "acme.dns_hook", "acme.email", "acme.eab.id", "acme.eab.key", "connect.headers",
    ]

    /// Whether the value is empty and may be treated as if the key were not in the file.
    func treatsAsUnset(_ node: ConfigurationNode, at path: String) -> Bool {
        guard node.isBlank else { return false }

        var hasEmptyDefault = false
        if case .expanded(let text) = node.content {
            guard text.unreadable == nil else { return false }
            hasEmptyDefault = text.hasEmptyDefault
        }

        // A server with a domain generates a secret for its agents.
        if path == "upstream.tenants" {
            return hasTokenVerificationKey(in: "upstream.auth.") || given.contains("domain")
        }
        guard hasEmptyDefault else { return false }
        if Self.derivedLists.contains(path) { return given.contains("secret_file") }
        guard let key = Self.tokenKeys.first(where: { path.hasSuffix($0) }) else { return Self.optional.contains(path) }
        return hasTokenVerificationKey(in: String(path.dropLast(key.count)))
    }

    private func hasTokenVerificationKey(in section: String) -> Bool {
        given.contains("secret_file")
            || given.contains { path in Self.tokenKeys.contains { path.hasPrefix(section + $0) } }
    }
}
