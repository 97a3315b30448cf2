// SPDX-License-Identifier: MIT
// What `piko login` saves in the user's configuration folder: one login for each server. A plain value.

public struct SavedLogin: Equatable, Sendable {
    /// The server's URL for single sign-on. Forwards also connect to it.
    public let url: ConfiguredURL
    /// The server's URL for agents.
    public let agents: ConfiguredURL
    /// The credential, which is sent in place of a token.
    public let login: String

    public init(url: ConfiguredURL, agents: ConfiguredURL, login: String) {
        self.url = url
        self.agents = agents
        self.login = login
    }

    /// Whether the login may be sent to this server: it has the same host name, and uses TLS if the login did.
    public func mayBeSent(to server: ConfiguredURL) -> Bool {
        server.host == url.host && (server.scheme == .https || url.scheme == .http)
    }

    /// Returns the login to send to this server.
    public static func select(from all: [SavedLogin], for server: ConfiguredURL) -> SavedLogin? {
        let own = all.filter { $0.mayBeSent(to: server) }
        // Several servers can share a host, so prefer the one with the same port.
        return own.first { [$0.url.port, $0.agents.port].contains(server.port) } ?? own.first
    }

    /// Returns `all` with this login first. It replaces an earlier one for the same server.
    public func upserted(to all: [SavedLogin]) -> [SavedLogin] {
        [self] + all.filter { $0.url != url }
    }

    /// One value per line. The file concatenates the texts of all logins, the newest first.
    public var text: String { "\(url)\n\(agents)\n\(login)\n" }

    /// Invalid entries are skipped.
    public static func parseFile(_ text: String) -> [SavedLogin] {
        let lines = text.split(separator: "\n")
        return stride(from: 0, to: lines.count, by: 3).compactMap { Self(lines[$0...].prefix(3)) }
    }

    private init?(_ lines: ArraySlice<Substring>) {
        let lines = Array(lines)
        guard lines.count == 3, let url = ConfiguredURL(lines[0]), let agents = ConfiguredURL(lines[1]),
            lines[2].utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7F })
        else { return nil }
        self.init(url: url, agents: agents, login: String(lines[2]))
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
    var url: ConfiguredURL { get set }
    var token: String { get }
    var tokenFile: String { get }
    /// The file with the user's login, read again for every dial. Empty: none.
    var loginFile: String { get set }
    var headers: ConnectHeaders { get }
    var proxyURL: OutboundProxy? { get }
    var tls: ClientTLSConfiguration { get set }
}
