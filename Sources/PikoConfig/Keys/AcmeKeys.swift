// SPDX-License-Identifier: MIT
// The keys of `acme.*`, and their check.

import PikoCore

extension AcmeConfiguration {
    static var keys: [ConfigurationKey<Self>] {
        [
            .init(
                "directory", \.directory, .text.neverEmpty("the URL of an ACME directory"),
                "ACME directory (RFC 8555) of the certificate authority (CA)."),
            .init(
                "dns_hook", \.dnsHook, .path,
                "DNS-01 hook that creates records for a wildcard certificate. Called like lego's exec provider."),
            .init(
                "disable", \.disable, .boolean, "Do not order certificates, for example if an ingress terminates TLS."),
            SharedKeys.limit(
                "names_per_week", \.namesPerWeek,
                """
                Maximum new endpoint certificates per week, to stay under the CA's rate limit. Renewals do not count. \
                0 disables the limit.
                """
            ).live(),
            ConfigurationKey(
                "email", \.registration.email, .text.neverEmpty(expectedEmail),
                "Contact address of a new account, which some CAs require."
            ).live(),
            ConfigurationKey(
                "eab.id", \.registration.eab.id, .text.neverEmpty("the key id from your CA"),
                "Key id for external account binding (EAB), which some CAs require."
            ).live(),
            ConfigurationKey(
                "eab.key", \.registration.eab.key, .secret("the HMAC key from your CA"),
                "HMAC key for external account binding (EAB)."
            ).live(),
        ]
    }

    private static let expectedEmail = "one address such as ops@example.com"

    /// Whether the text is one address that needs no escapes in a mailto URL.
    private static func isEmail(_ text: String) -> Bool {
        let parts = text.split(separator: "@", omittingEmptySubsequences: false)
        return parts.count == 2 && !parts[0].isEmpty && CertificateNameMapper.isIssuableHostName(parts[1].lowercased())
            && parts[0].utf8.allSatisfy { isBase64URLCharacter($0) || ".+'".utf8.contains($0) }
    }

    private static func isBase64URLCharacter(_ byte: UInt8) -> Bool {
        ByteClass.isAlphanumeric(byte) || "-_=".utf8.contains(byte)
    }

    func validate() throws(ConfigurationError) {
        guard case .page(let url, _) = KeySetLocation(directory), url.scheme == .https else {
            throw .expected("an https URL", at: "acme.directory", got: directory)
        }
        if !dnsHook.isEmpty, !dnsHook.hasPrefix("/") {
            throw .expected("an absolute path", at: "acme.dns_hook", got: dnsHook)
        }

        let email = registration.email
        let eab = registration.eab
        if !email.isEmpty, !Self.isEmail(email) { throw .expected(Self.expectedEmail, at: "acme.email", got: email) }

        if eab.id.isEmpty != eab.key.isEmpty {
            let missing = eab.id.isEmpty ? "id" : "key"
            let set = eab.id.isEmpty ? "key" : "id"
            throw ConfigurationError("acme.eab.\(missing): expected a value, since acme.eab.\(set) is set")
        }
        guard eab.key.utf8.allSatisfy({ Self.isBase64URLCharacter($0) }) else {
            throw ConfigurationError("acme.eab.key: expected a key in base64url: letters, digits, - and _")
        }
    }
}
