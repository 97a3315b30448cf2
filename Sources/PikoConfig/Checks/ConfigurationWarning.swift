// SPDX-License-Identifier: MIT
// A setting that works, but probably not as the user wants. A plain value for the log.

import PikoCore

public struct ConfigurationWarning: Equatable, Sendable {
    public enum Kind: Sendable {
        case emptyFile, unexpandedVariable, unsetVariable, signedDefault, strayCharacter, knownSecret, shortSecret
        case portPair, hostFromFile
        case openTenant, plainLogin, closedPort, hostWithoutTLS
        case overlappingTenants, openUpstreamPort, rawSecret, unusedFile
        case missingAudience, reassignableSubject, plainKeySet

        /// The message of the log line.
        public var title: StaticString {
            switch self {
            case .emptyFile: "no configuration"
            case .unusedFile: "configuration file not used"
            case .unexpandedVariable: "variable not expanded"
            case .portPair: "address with two ports"
            case .hostFromFile: "command without an address"
            case .unsetVariable: "variable without a value"
            case .signedDefault: "default with two meanings"
            case .strayCharacter: "value with an unusual character"
            case .knownSecret: "secret that everybody knows"
            case .shortSecret: "secret is short"
            case .rawSecret: "secret is not text"
            case .openTenant: "tenant without endpoints"
            case .overlappingTenants: "tenants overlap"
            case .openUpstreamPort: "agents need no token"
            case .plainLogin: "login without TLS"
            case .closedPort: "port that nobody can use"
            case .hostWithoutTLS: "name without HTTPS"
            case .missingAudience: "JWKS without audience"
            case .reassignableSubject: "subject without ids"
            case .plainKeySet: "JWKS without TLS"
            }
        }

        /// Whether `--config.check` reports it as an error.
        public var isMistake: Bool { [.unexpandedVariable, .closedPort].contains(self) }
    }

    public let kind: Kind
    /// One line that names the key and what to do.
    public let error: String
    /// The line in the file, from 1. nil if it is unknown.
    public let line: Int?

    public init(_ kind: Kind, _ error: String, line: Int? = nil) {
        self.kind = kind
        self.error = error
        self.line = line
    }
}

extension ServerConfiguration {
    /// Warnings about settings that are valid, but give less protection than they seem to.
    public var warnings: [ConfigurationWarning] { secretWarnings + ruleWarnings }

    /// Warnings about weak HMAC secrets. Read them before the keys of `secret_file` are added, because those keys shift
    /// the list indices that the warnings show.
    public var secretWarnings: [ConfigurationWarning] {
        authSections.flatMap { section, auth in
            let listed = auth.hmacSecretKeys.enumerated().map { ("hmac_secret_keys[\($0)]", $1) }
            return (listed + [("hmac_secret_key", auth.hmacSecretKey)]).compactMap { key, secret in
                Self.weakSecretWarning(
                    for: secret, at: "\(section).auth.\(key)", protecting: "tokens",
                    advice: "generate one with 'openssl rand -hex 32'")
            }
        }
    }

    public var ruleWarnings: [ConfigurationWarning] {
        var warnings: [ConfigurationWarning] = []
        let open = upstream.tenants.filter(\.endpoints.isEmpty).map(\.id)
        if !open.isEmpty {
            warnings.append(
                ConfigurationWarning(
                    .openTenant,
                    "upstream.tenants: agents of \(Self.abbreviatedList(of: open)) can serve every endpoint; "
                        + "add, for example, "
                        + "endpoints: [\"acme-*\"], or [\"*\"] for all that no other tenant names"))
        }

        let rules = AccessRules(forClientsOf: self)
        let closed = ports.enumerated().compactMap { index, port in
            let objection = self.reasonPortIsUnusable(port, by: rules)
            return objection.map { ConfigurationWarning(.closedPort, "ports[\(index)]: \($0)") }
        }

        return warnings + agentWarnings + issuerWarnings + accessWarnings + closed + domainWarnings + hostWarnings
    }

    /// Whether agents need no token, although the server is meant for the public or protects its endpoints. The bind
    /// address is ignored: behind an ingress, even a loopback port can be public.
    public var hasOpenUpstreamPort: Bool {
        let asksAgents = upstream.auth.isEnabled || !upstream.tenants.isEmpty || !upstream.tls.clientCAs.isEmpty
        guard !asksAgents, !lacksAgentSecret else { return false }
        return proxy.auth.isEnabled || login.isEnabled || proxy.publicURL != nil || !proxy.trustedProxies.isEmpty
            || access.contains { !$0.allowsEveryone }
    }

    private var agentWarnings: [ConfigurationWarning] {
        let overlaps = TenantEndpointPatterns(upstream.tenants).overlaps
        let more = overlaps.count > 4 ? ["\(overlaps.count - 4) more"] : []
        let text = (overlaps.prefix(4) + more).joined(separator: "; ")
        let open = """
            upstream.auth: any host that reaches the upstream port can serve any endpoint; set a key there that \
            differs from that of proxy.auth
            """

        return (overlaps.isEmpty ? [] : [ConfigurationWarning(.overlappingTenants, "upstream.tenants: \(text)")])
            + (hasOpenUpstreamPort ? [ConfigurationWarning(.openUpstreamPort, open)] : [])
    }

    /// The first eight names and the number of the others, so that the log line stays short.
    public static func abbreviatedList(of names: [String]) -> String {
        names.prefix(8).joined(separator: ", ") + (names.count > 8 ? " and \(names.count - 8) more" : "")
    }

    /// Warns of domains for which no certificate can be ordered.
    private var domainWarnings: [ConfigurationWarning] {
        guard ordersCertificates else { return [] }

        // Names such as localhost are in proxy.domains for tests on the machine itself.
        let others = proxy.domains.filter { $0 != domain && $0.utf8.contains(UInt8(ascii: ".")) }
        return ([("domain", domain)] + others.map { ("proxy.domains", $0) }).compactMap { key, name in
            guard CertificateNameMapper(domains: [name], hasWildcards: false).preordered.isEmpty else { return nil }
            return ConfigurationWarning(
                .hostWithoutTLS,
                "\(key): \(name) gets no certificate: a CA needs a DNS name of letters, digits and -; use such a "
                    + "name, or set proxy.tls")
        }
    }

    /// Warns of custom domains that can never get a certificate, or never get a request.
    private var hostWarnings: [ConfigurationWarning] {
        hosts.enumerated().compactMap { index, host in
            let reason: String
            if !domain.isEmpty, host.host.lowercased() == domain {
                reason = "shows piko's own page and is where agents connect; choose another name, such as www.\(domain)"
            } else if !ordersCertificates || host.tls.isSet
                || CertificateNameMapper.isIssuableHostName(host.host.lowercased())
            {
                return nil
            } else if host.host.hasPrefix("*.") {
                reason = "gets no certificate automatically; set tls.cert and tls.key, or list each name without *"
            } else {
                reason =
                    "gets no certificate: CAs issue none for names with characters other than letters, "
                    + "digits and -"
            }
            return ConfigurationWarning(.hostWithoutTLS, "hosts[\(index)].host: \(host.host) \(reason)")
        }
    }

    /// The warning for a secret that an attacker can guess; nil if the secret is strong.
    /// - Parameter forged: what the secret protects, such as "tokens".
    private static func weakSecretWarning(
        for secret: String, at name: String, protecting forged: String, advice: String
    )
        -> ConfigurationWarning?
    {
        if secret.isEmpty { return nil }

        if SecretPlaceholder.isCommonExampleSecret(secret) {
            return ConfigurationWarning(
                .knownSecret, "\(name): \(forged) can be forged, since this placeholder is public; \(advice)")
        }
        if SecretText.legacyLossyKeyBytes(secret) != nil {
            return ConfigurationWarning(
                .rawSecret,
                "\(name): earlier versions read these bytes as a weaker key, whose \(forged) are still accepted; "
                    + "rotate the secret: \(advice)")
        }

        guard SecretText.keyBytes(secret).count < SecretText.safeLength else { return nil }
        return ConfigurationWarning(
            .shortSecret,
            "\(name): \(forged) can be forged by guessing a secret of fewer than \(SecretText.safeLength) bytes; "
                + advice
        )
    }

    private var accessWarnings: [ConfigurationWarning] {
        var warnings: [ConfigurationWarning] = []
        if login.isEnabled,
            let warning = Self.weakSecretWarning(
                for: login.clientSecret, at: "login.client_secret", protecting: "logins",
                advice: "get a new one from the provider")
        {
            warnings.append(warning)
        }

        if login.lacksTLS {
            warnings.append(
                ConfigurationWarning(
                    .plainLogin, "login.issuer: an attacker in the network can impersonate any user; use https"))
        }
        return warnings
    }
}
