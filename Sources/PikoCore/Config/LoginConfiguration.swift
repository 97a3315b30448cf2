// SPDX-License-Identifier: MIT
// `login.*`: the identity provider with which people log in (OpenID Connect). Plain values and their keys.

public struct LoginConfiguration: Equatable, Sendable {
    /// The provider's URL. Empty: nobody can log in.
    public var issuer = ""
    public var clientID = ""
    /// Proves to the provider who asks. The keys for cookies are derived from it, so all nodes need the same.
    public var clientSecret = ""
    /// Believe addresses that the provider does not call verified.
    public var trustEmail = false

    public init() {}

    public var isEnabled: Bool { !issuer.isEmpty }

    /// Whether the provider is Microsoft Entra, in any of its clouds.
    public var isMicrosoft: Bool {
        let hosts = [
            "login.microsoftonline.com", "login.microsoftonline.us", "login.partner.microsoftonline.cn",
            "sts.windows.net",
        ]
        let host = ConfiguredURL(issuer)?.host.lowercased() ?? ""
        return hosts.contains(host) || host.hasSuffix(".ciamlogin.com")
    }

    /// The value of `prompt` with which the provider asks who it is, even if it knows the browser. Google knows no
    /// `login`, and lets people select an account.
    public var prompt: String { isGoogle ? "select_account" : "login" }
    public var isGoogle: Bool { ConfiguredURL(issuer)?.host.lowercased() == "accounts.google.com" }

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
                "Trust email addresses that the provider has not verified. Only for a provider that you control."),
        ]
    }

    /// - Parameter url: where clients reach endpoints. People log in at its domain.
    func check(_ url: PublicURL?) throws(ConfigurationError) {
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

    /// Whether the provider is reached without TLS over a network.
    var isPlain: Bool {
        guard let url = ConfiguredURL(issuer), url.scheme == .http else { return false }
        return !url.isOnThisMachine
    }
}
