// SPDX-License-Identifier: MIT
// The URLs in the configuration, which locate a server or a service. They have only a scheme, host, port and path; no
// user, query or fragment. A plain value.

/// An `http` or `https` URL. `ws` and `wss` are accepted as synonyms.
public struct ConfiguredURL: Hashable, Sendable, CustomStringConvertible {
    public enum Scheme: String, Sendable {
        case http, https
    }

    public var scheme: Scheme
    /// A name, a numeric address without brackets, or the path of a service's Unix socket. Never empty.
    public var host: String
    public var port: UInt16
    /// A prefix for every request's path: empty, or with a leading slash and without a trailing one.
    public var path: String

    public init(scheme: Scheme = .http, host: String, port: UInt16, path: String = "") {
        self.scheme = scheme
        self.host = host
        self.port = port
        self.path = path
    }

    /// Returns nil for another scheme, a missing host, a bad port, or any query, fragment, user, space or control byte.
    /// A number alone is a port without a host: systems would read 24443 as the address 0.0.95.123.
    public init?(_ text: some StringProtocol) {
        let text = Substring(IDNA.toASCII(text))
        guard text.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7F && !Self.refused.contains($0) }) else { return nil }
        let parts = URLParts(text)
        // A JWT has the form of a domain. As one, it would reach the log, the DNS and the outbound proxy.
        guard !parts.authority.hasPrefix("eyJ") else { return nil }
        guard let scheme = Self.scheme(parts), let authority = Self.authority(parts.authority, scheme),
            !authority.host.isEmpty, HostPort.port(parts.authority) == nil
        else { return nil }
        self.init(scheme: scheme, host: authority.host, port: authority.port, path: Self.prefix(parts.target))
    }

    /// Reads the URL of a server. Without a scheme, only texts with a single meaning are accepted: an address on this
    /// machine, the ports 80 and 443, and a domain alone, which means https.
    /// - Parameters:
    ///   - usualPort: the port on this machine if the text has none.
    ///   - mayBeDomain: whether servers of this kind have domains.
    public init?(server text: some StringProtocol, usualPort: UInt16, mayBeDomain: Bool = true) {
        if let url = Self(text) {
            self = url
            return
        }

        let parts = URLParts(String(text))
        guard parts.scheme == nil, let address = HostPort(parts.authority, portAloneOn: "", defaultPort: 0) else {
            return nil
        }
        let host = address.host.isEmpty ? "localhost" : address.host
        let isLocal = Self.isOnThisMachine(host)
        let isDomain = !isLocal && host.contains(where: \.isLetter) && !host.contains(":")
        let scheme: Scheme
        switch address.port {
        case 443: scheme = .https
        case 80: scheme = .http
        case _ where isLocal: scheme = .http
        case 0 where isDomain && mayBeDomain: scheme = .https
        default: return nil
        }
        let port = address.port > 0 ? address.port : isLocal ? usualPort : Self.defaultPort(scheme)
        self.init("\(scheme.rawValue)://\(HostPort(host: host, port: port))\(parts.target)")
    }

    /// Reads the address of a service without a scheme, such as "localhost:3000/api" or "localhost".
    init?(service text: some StringProtocol) {
        let parts = URLParts(String(text))
        guard parts.scheme == nil, let address = HostPort(parts.authority, portAloneOn: "localhost", defaultPort: 80)
        else { return nil }
        let host = address.host.isEmpty ? "localhost" : address.host
        self.init("http://\(HostPort(host: host, port: address.port))\(parts.target)")
    }

    /// The value of a Host header: without the scheme's default port, and without an IPv6 zone, which has a meaning on
    /// this machine only (RFC 6874 4).
    public var authority: String {
        if hostPort.isSocket { return "localhost" }
        let name = host.utf8.contains(UInt8(ascii: ":")) ? "[\(host.prefix { $0 != "%" })]" : host
        return port == Self.defaultPort(scheme) ? name : "\(name):\(port)"
    }

    public var hostPort: HostPort { HostPort(host: host, port: port) }

    public var description: String { "\(scheme.rawValue)://\(authority)\(path)" }

    private static let refused: [UInt8] = Array("@?#\\\"<>^`{|}".utf8)

    private static func scheme(_ parts: URLParts<Substring>) -> Scheme? {
        switch parts.scheme?.lowercased() {
        case "http", "ws": .http
        case "https", "wss": .https
        default: nil
        }
    }

    /// What somebody probably means who writes a port without a host: https://localhost:8443 for https://8443.
    package static func onThisMachine(_ text: String) -> String? {
        let parts = URLParts(text[...])
        guard let scheme = scheme(parts), HostPort.port(parts.afterScheme) != nil else { return nil }
        return "\(scheme.rawValue)://localhost:\(parts.afterScheme)"
    }

    /// In a URL, the "%" before the zone of an IPv6 address is written as "%25" (RFC 6874 2).
    private static func authority(_ text: Substring, _ scheme: Scheme) -> HostPort? {
        let text = text.hasPrefix("[") && !text.contains("%25]") ? text.replacing("%25", with: "%") : text
        return HostPort(text) ?? HostPort("\(text):\(defaultPort(scheme))")
    }

    private static func prefix(_ path: Substring) -> String {
        var path = path
        while path.utf8.last == UInt8(ascii: "/") { path = path.dropLast() }
        return String(path)
    }

    private static func isOnThisMachine(_ host: String) -> Bool {
        HostClassifier.isLocalhost(host) || host.hasSuffix(".localhost")
    }

    /// Whether others on the way can read what is sent to this address.
    public var isReadable: Bool { scheme == .http && !Self.isOnThisMachine(host) }

    private static func defaultPort(_ scheme: Scheme) -> UInt16 { scheme == .http ? 80 : 443 }
}
