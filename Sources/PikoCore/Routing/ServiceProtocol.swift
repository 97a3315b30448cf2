// SPDX-License-Identifier: MIT
// What a service speaks: one word from the configuration of an agent to gossip. A new protocol begins here. Plain
// values.

/// What a service speaks, and what its clients have to speak. Agents of Piko 0.9 do not say it.
public enum ServiceProtocol: String, CaseIterable, Sendable {
    case http
    case tcp
    /// TLS, with a certificate of its own. Its clients' connections pass through the server untouched.
    case tls
    /// Packets. Their streams have two bytes with its length in front of each.
    case udp

    /// What nodes tell each other about their endpoints, because a node that does not know it would serve clients
    /// wrongly.
    static let announced: [Self] = [.tls, .udp]

    /// Whether the service gets the bytes of a TCP connection.
    public var isTCP: Bool { self == .tcp || self == .tls }

    /// Whether its streams begin with a SessionHeader, if node and agent support that.
    public var hasSessionHeaders: Bool { isTCP }

    static let help = "http, tcp, udp, or tls for a service that has its own certificate."
}
