// SPDX-License-Identifier: MIT
// What a program can choose about its connections to the server. Plain values.

/// A token for a server that asks for one.
///
/// ```swift
/// let piko = Piko(url: "https://piko.example.com", token: .file("/run/secrets/piko"))
/// ```
public struct PikoToken: Sendable, CustomStringConvertible {
    enum Source { case file(String), text(String) }
    let source: Source

    /// A file that contains the token. It is read again for each connection to the server, so another program can
    /// replace it.
    public static func file(_ path: String) -> PikoToken { PikoToken(source: .file(path)) }

    /// The token itself.
    public static func text(_ token: String) -> PikoToken { PikoToken(source: .text(token)) }

    /// Never contains the token.
    public var description: String {
        switch source {
        case .file(let path): "the token in \(path)"
        case .text: "a token"
        }
    }
}

/// Certificates, timeouts and the number of tunnels. The defaults suit most programs.
///
/// ```swift
/// var options = PikoOptions()
/// options.rootCertificates = "/etc/piko/ca.pem"
/// let piko = Piko(url: "https://piko.internal", options: options)
/// ```
public struct PikoOptions: Sendable {
    /// A PEM file with the certificate authorities to trust; nil for those of the system.
    public var rootCertificates: String?
    /// The hash of the server's public key, as for curl's `--pinnedpubkey`: `sha256//BASE64`. Without
    /// `rootCertificates`, nothing else is verified. nil for the token's pin, if the URL is the token's.
    public var pin: String?
    /// A PEM file with the certificate of this program, for servers that ask for one.
    public var certificate: String?
    /// A PEM file with the key of `certificate`.
    public var key: String?
    /// Sent to servers that have tenants.
    public var tenant: String?
    /// How many nodes of a cluster each listener has a tunnel to. With two, one node can restart without a gap.
    public var tunnels = 2
    /// How long an attempt to reach the server may take. ``Piko/connect(_:)`` also waits within this time for a
    /// listener that restarts, so keep it above the server's `proxy.queue_timeout`.
    public var timeout: Duration = .seconds(15)
    /// How long a connection waits for its other end after the network or a node failed. It then continues where it
    /// was. Zero ends connections with the first failure.
    public var resume: Duration = .seconds(120)
    /// The HTTP or SOCKS5 proxy to reach the server through, such as `http://user:password@proxy:3128`. nil for the one
    /// in the environment variables `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`.
    public var outboundProxy: String?

    /// Allows sending the token to another machine without TLS. `PIKO_INSECURE=1` does the same.
    public var insecure = false

    /// The defaults.
    public init() {}
}
