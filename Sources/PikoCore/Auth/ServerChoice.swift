// SPDX-License-Identifier: MIT
// Which server an agent or a forward connects to, with which token and trust, and where each came from. Plain values.

/// How a server is verified. Empty: by the system's CAs.
public struct ServerTrust: Equatable, Sendable {
    public var pin: KeyPins?
    /// The path of a CA bundle; empty if there is none.
    public var rootCAs: String

    public init(pin: KeyPins? = nil, rootCAs: String = "") {
        self.pin = pin
        self.rootCAs = rootCAs
    }
}

/// The result of `ConnectSources.choose`.
public struct ServerChoice: Equatable, Sendable {
    public enum Source: Sendable {
        /// A flag, the configuration file, or an option of the SDK.
        case user
        /// PIKO_CONNECT_URL or PIKO_CONNECT_TOKEN.
        case variable
        case tokenFileVariable
        case login
        /// The installed service or the login that the command replaces.
        case replaced
        /// The claims of the token.
        case token
        /// localhost, no token, or the system's CAs.
        case `default`
    }

    public var url: ConfiguredURL
    public var urlSource: Source = .default
    public var tokenSource: Source = .default
    public var trust: ServerTrust = ServerTrust()
    public var trustSource: Source = .default
    /// As in `ServerConnectionSettings`.
    public var tokenPins: KeyPins?
    /// Whether the variables belong to another server.
    public var ignoresVariables: Bool = false
    /// The other servers that the user has a login for, if a login is the token.
    public var otherLogins: [ConfiguredURL] = []

    public init(url: ConfiguredURL) { self.url = url }
}

extension ClientTLSConfiguration {
    public var trust: ServerTrust {
        get { ServerTrust(pin: pin, rootCAs: rootCAs) }
        set {
            pin = newValue.pin
            rootCAs = newValue.rootCAs
        }
    }
}

extension ServerConnectionSettings {
    /// Takes the server and the trust. The caller sets the token, because only it knows the files.
    public mutating func apply(_ choice: ServerChoice) {
        url = choice.url
        tls.trust = choice.trust
        tokenPins = choice.tokenPins
    }
}
