// SPDX-License-Identifier: MIT
// What `piko login` saves in the user's configuration folder: one login for each server. A plain value.

public struct SavedLogin: Equatable, Sendable {
    /// The server's URL for single sign-on. Forwards also connect to it.
    public let url: ConfiguredURL
    /// The server's URL for agents.
    public let agents: ConfiguredURL
    /// The credential, which is sent in place of a token.
    public let login: String
    /// The port that accepts a saved token. nil for single sign-on, which serves all ports.
    public var port: ServerPortKind?
    public var pin: KeyPins?
    /// The copy of the CA bundle, which is a file of its own; empty if there is none.
    public var rootCAs: String = ""

    public init(url: ConfiguredURL, agents: ConfiguredURL, login: String) {
        self.url = url
        self.agents = agents
        self.login = login
    }

    /// Whether the login may be sent to this server: it has the same host name, and uses TLS if the login did. A token
    /// goes only to the URL that it was saved for.
    public func mayBeSent(to server: ConfiguredURL) -> Bool {
        guard port == nil else { return server.isSame(as: url) }
        return server.host.lowercased() == url.host.lowercased() && (server.scheme == .https || url.scheme == .http)
    }

    public func url(of port: ServerPortKind) -> ConfiguredURL { port == .proxy ? url : agents }

    /// The pin comes first, because the bundle may be left from an earlier login.
    public var trust: ServerTrust { ServerTrust(pin: pin, rootCAs: pin == nil ? rootCAs : "") }

    public func serves(_ port: ServerPortKind) -> Bool { self.port == nil || self.port == port }

    /// Returns the login to send to this server.
    public static func select(from all: [SavedLogin], for server: ConfiguredURL) -> SavedLogin? {
        let own = all.filter { $0.mayBeSent(to: server) }
        // Several servers can share a host, so prefer the one with the same port.
        return own.first { [$0.url.port, $0.agents.port].contains(server.port) } ?? own.first
    }

    /// Returns `all` with this login first. It replaces earlier ones for the same server, except for a token of
    /// another port, and except that single sign-on stays beside a token, so that `piko logout` can still end it.
    public func upserted(to all: [SavedLogin]) -> [SavedLogin] {
        [self] + all.filter { !$0.url.isSame(as: url) || port != nil && $0.port != port }
    }

    /// Three lines. The file concatenates the texts of all logins, the newest first. Versions before 0.7.0 skip an
    /// entry with a port or a pin, because of its spaces.
    public var text: String {
        let words: [String?] = [login, port?.rawValue, pin?.description]
        return "\(url)\n\(agents)\n\(words.compactMap(\.self).joined(separator: " "))\n"
    }

    /// Invalid entries are skipped.
    public static func parseFile(_ text: String) -> [SavedLogin] {
        let lines = text.split(separator: "\n")
        return stride(from: 0, to: lines.count, by: 3).compactMap { Self(lines[$0...].prefix(3)) }
    }

    private init?(_ lines: ArraySlice<Substring>) {
        let lines = Array(lines)
        guard lines.count == 3, let url = ConfiguredURL(lines[0]), let agents = ConfiguredURL(lines[1]),
            lines[2].utf8.allSatisfy({ $0 >= 0x20 && $0 < 0x7F })
        else { return nil }
        let words: [Substring] = lines[2].split(separator: " ", omittingEmptySubsequences: false)
        self.init(url: url, agents: agents, login: String(words[0]))
        port = words.count > 1 ? ServerPortKind(rawValue: String(words[1])) : nil
        pin = words.dropFirst().last.flatMap { KeyPins($0) }
        guard text == lines.joined(separator: "\n") + "\n" || words.count == 1 else { return nil }
    }
}

extension ConfiguredURL {
    /// Whether the host is this machine.
    public var isOnThisMachine: Bool { HostClassifier.isLoopback(host) }

    /// Whether advice about the ports of a node could mislead: an ingress or a platform may route this URL anywhere.
    public var mayBeIngress: Bool { port == 80 || port == 443 || scheme == .https && !isOnThisMachine }

    /// Whether this is the URL of an endpoint of the server at `home`, such as https://web.piko.example.com.
    public func isSubdomain(of home: ConfiguredURL) -> Bool {
        host.hasSuffix(".\(home.host)") && scheme == home.scheme && port == home.port && path.isEmpty
    }
}

/// How an agent or a forward connects to its server.
public protocol ServerConnectionSettings {
    static var port: ServerPortKind { get }
    var url: ConfiguredURL { get set }
    var token: String { get }
    var tokenFile: String { get }
    /// The file with the user's login, read again for every dial. Empty: none.
    var loginFile: String { get set }
    /// The keys that a token may name, if the first token has named the server (`PinnedServer`).
    var tokenPins: KeyPins? { get set }
    var headers: ConnectHeaders { get }
    var proxyURL: OutboundProxy? { get set }
    /// The top-level key `insecure`.
    var insecure: Bool { get }
    /// TCP's algorithm for the sockets to the server, such as `bbr`. Empty: the system's.
    var congestionControl: String { get }
    var tls: ClientTLSConfiguration { get set }
}
