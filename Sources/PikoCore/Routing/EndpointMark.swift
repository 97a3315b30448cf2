// SPDX-License-Identifier: MIT
// What nodes tell each other about an endpoint, besides the number of its tunnels. Plain values.

/// Something that is true of an endpoint behind one node.
public enum EndpointMark: Hashable, Sendable {
    /// A service speaks a protocol that other nodes must know, or they would serve its clients wrongly.
    case speaks(ServiceProtocol)
    /// None of its services can answer now.
    case ill
    /// All of its agents wait to stop.
    case stopping
    /// An agent to which clients return is connected here (`sticky`).
    case agent(AgentMark)
    /// An exclusive agent serves it.
    case exclusive(AgentOwner)
    /// It is a route, and an agent of this owner serves it.
    case route(AgentOwner)

    /// - Parameter text: as in gossip.
    init?(text: some StringProtocol) {
        if text == "ill" {
            self = .ill
        } else if text == "stopping" {
            self = .stopping
        } else if text.hasPrefix("agent-"), let agent = AgentMark(text.dropFirst(6)) {
            self = .agent(agent)
        } else if text.hasPrefix("exclusive-"), let owner = AgentOwner(text.dropFirst(10)) {
            self = .exclusive(owner)
        } else if text.hasPrefix("route-"), let owner = AgentOwner(text.dropFirst(6)) {
            self = .route(owner)
        } else if let service = ServiceProtocol(rawValue: String(text)), ServiceProtocol.announced.contains(service) {
            self = .speaks(service)
        } else {
            return nil
        }
    }

    var text: String {
        switch self {
        case .speaks(let service): service.rawValue
        case .ill: "ill"
        case .stopping: "stopping"
        case .agent(let agent): "agent-\(agent)"
        case .exclusive(let owner): "exclusive-\(owner)"
        case .route(let owner): "route-\(owner)"
        }
    }
}

/// Names an agent in the cookie of a client that returns to it. It follows from the agent's listener, and is good for
/// nothing else.
public struct AgentMark: Hashable, Sendable, CustomStringConvertible {
    public let description: String
    /// How many agents a browser remembers: one for each part of an endpoint, and some that are gone.
    private static let most = 8

    /// Reads the agents that a browser remembers.
    public static func read(_ text: String) -> [Self] {
        text.split(separator: ".").suffix(most).compactMap { Self($0) }
    }

    /// What a browser is to remember.
    public static func text(_ agents: [Self]) -> String {
        agents.suffix(most).map(\.description).joined(separator: ".")
    }

    private static let lengths = 8...16

    /// nil if the text is not one.
    public init?(_ text: some StringProtocol) {
        let isPlain = text.utf8.allSatisfy { ByteClass.isDigit($0) || ($0 | 0x20) &- 0x61 < 26 }
        guard isPlain, Self.lengths.contains(text.utf8.count) else { return nil }
        description = String(text)
    }
}
