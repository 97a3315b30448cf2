// SPDX-License-Identifier: MIT
// The flags of `piko token`. Its configuration file is that of a server, which contains the secrets.

/// The ports of a server that can ask for tokens.
public enum TokenPort: String, CaseIterable, Sendable { case proxy, upstream, admin }

public struct TokenConfiguration: Equatable, Sendable {
    /// Empty: the secret is in the server's configuration or in the environment.
    public var hmacSecretKey = ""
    /// Empty: all endpoints.
    public var endpoints: [String] = []
    /// The names of the devices that can exchange the token for one of their own. Empty: it is an ordinary token.
    public var device = ""
    /// The subject of the token. Empty: none.
    public var name = ""
    /// The folder of a server that has made its secret itself. Empty: none.
    public var stateDir = ""
    public var expiry: Duration = .seconds(30 * 86400)
    /// The port of `server` whose secret signs the token.
    public var port: TokenPort?
    public var server = ServerConfiguration()

    public init() {}

    /// The environment variable for the secret.
    public static let variable = "PIKO_HMAC_SECRET_KEY"

    public static var keys: [ConfigurationKey<Self>] {
        [
            .init(
                "hmac_secret_key", \.hmacSecretKey, .secret("a secret"),
                "Secret that signs the token. Other users can see flags: better set \(variable) or --config.path."),
            .init(
                "state_dir", \.stateDir, .folder,
                "Folder of a server with a domain, which has made the secret for its agents itself."),
            .init(
                "endpoint", \.endpoints, .texts.neverEmpty("the name of an endpoint"),
                "Endpoints that the token permits, such as acme-*. Default: all."),
            .init(
                "device", \.device, .devices,
                "Names of devices, such as device-*. Each device exchanges this token for one of its own."),
            .init(
                "name", \.name, .subject,
                "Subject of the token, such as acme. Lists and the audit log show it. Default: the token's id."),
            .init("expiry", \.expiry, .positiveDuration, "How long the token is valid, such as 12h or 30d."),
            .init(
                "port", \.port, .optionalWord("PORT"),
                "Port that the token is for, whose secret is in the server's file: proxy, upstream or admin."),
        ]
    }

    public static var fileKeys: [ConfigurationKey<Self>] { ServerConfiguration.keys.under("", \.server) }

    /// The section whose secret signs the token. It contains the secret of the flag, or else that of the file, or else
    /// the given one of the environment.
    public func auth(environment secret: String?) throws(ConfigurationError) -> AuthConfiguration {
        for pattern in endpoints where EndpointPattern(pattern) == nil {
            throw .expected("a name, with * at its end at most", at: "--endpoint", got: pattern)
        }
        if !device.isEmpty, !endpoints.isEmpty {
            throw ConfigurationError("--device: expected no --endpoint beside it: a device serves its own name")
        }
        if !device.isEmpty, port == .proxy || port == .admin {
            throw ConfigurationError("--device: expected --port upstream")
        }
        if port == .admin, !endpoints.isEmpty {
            throw ConfigurationError("--endpoint: expected none with --port admin, which takes no token for endpoints")
        }
        var auth = AuthConfiguration()
        switch port {
        case .proxy?: auth = server.proxy.auth
        case .upstream?: auth = server.upstream.auth
        case .admin?: auth = server.admin.auth
        case nil:
            if server != ServerConfiguration() {
                throw ConfigurationError("--port: expected proxy, upstream or admin, since --config.path is set")
            }
        }
        auth.hmacSecretKey = hmacSecretKey.isEmpty ? auth.secrets.first ?? "" : hmacSecretKey
        auth.hmacSecretKeys = []
        if auth.hmacSecretKey.isEmpty { auth.hmacSecretKey = SecretText.withoutFinalBreaks(secret ?? "") }
        guard SecretText.isVoid(auth.hmacSecretKey) else { return auth }
        if let port, server != ServerConfiguration() {
            throw ConfigurationError("\(port.rawValue).auth.hmac_secret_key: expected a secret in the file")
        }
        throw ConfigurationError("expected a secret in \(Self.variable), or --config.path of a server with --port")
    }
}
