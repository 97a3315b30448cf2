// SPDX-License-Identifier: MIT
// The keys of `login.*`, and their check.

import PikoCore

extension LoginConfiguration {
    static var keys: [ConfigurationKey<Self>] {
        [
            .init(
                "issuer", \.issuer, .text.neverEmpty("the URL of an OpenID Connect provider"),
                "OpenID Connect (OIDC) provider for single sign-on (SSO), such as https://accounts.google.com."),
            .init(
                "client_id", \.clientID, .text.neverEmpty("the client id from your identity provider"),
                "Client id from the provider."),
            .init(
                "client_secret", \.clientSecret, .secret("the client secret from your identity provider"),
                """
                Client secret from the provider. Use the same secret on all nodes, because it also protects session \
                cookies.
                """),
            .init(
                "trust_email", \.trustEmail, .boolean,
                """
                Trust unverified email addresses, and those of private Google accounts. Users could impersonate others.
                """),
        ]
    }

    /// - Parameter url: where clients reach endpoints. Users log in at its domain.
    func validate(publicURL url: PublicURL?) throws(ConfigurationError) {
        let values = [("issuer", issuer), ("client_id", clientID), ("client_secret", clientSecret)]
        guard let (set, _) = values.first(where: { !$0.1.isEmpty }) else { return }
        if let (missing, _) = values.first(where: { $0.1.isEmpty }) {
            throw ConfigurationError("login.\(missing): expected a value, since login.\(set) is set")
        }

        guard ConfiguredURL(issuer) != nil else {
            throw .expected("a URL such as https://accounts.google.com", at: "login.issuer", got: issuer)
        }
        guard let url, url.takesLogins else {
            throw ConfigurationError(
                "proxy.public_url: expected a URL such as https://*.piko.example.com, since login is set")
        }
    }
}
