// SPDX-License-Identifier: MIT
// Sticky sessions: the id by which a client returns to the same agent. Plain values without a clock.

/// Identifies a sticky agent in a client's cookie.
///
/// A client must reach the same service through any node, even after its agent has restarted, and nodes share no
/// session table. So the client stores this id, and nodes gossip the ids of their agents. An id has 8 characters for
/// the agent's process, 4 for the route and 4 for the service. A restarted agent keeps the last 8, and so takes over
/// the clients. Two running agents can have the same last 8, so an agent whose process also matches is preferred. The
/// id only selects an agent, and never authorizes a request.
public struct StickyAgentID: Hashable, Sendable, CustomStringConvertible {
    public let description: String
    /// Maximum number of agents in a cookie. It has one for each route of a host.
    private static let maxCount = 8
    private static let length: Int = 16

    /// Returns nil if the text is not a valid id.
    public init?(_ text: some StringProtocol) {
        guard text.utf8.allSatisfy(ByteClass.isAlphanumeric), text.utf8.count == Self.length else { return nil }
        description = String(text)
    }

    /// Builds the id from the first alphanumeric characters of the digests of the process, the route and the service.
    public init?(process: String, route: String, service: String) {
        let letters = [(process, 8), (route, 4), (service, 4)].flatMap { text, count in
            Array(text.utf8.filter(ByteClass.isAlphanumeric).prefix(count))
        }
        self.init(String(decoding: letters, as: UTF8.self))
    }

    func hasSameProcess(as other: Self) -> Bool { isEqual(to: other, in: 0..<8) }
    func hasSameRoute(as other: Self) -> Bool { isEqual(to: other, in: 8..<12) }
    func hasSameService(as other: Self) -> Bool { hasSameProcess(as: other) || isEqual(to: other, in: 8..<16) }

    private func isEqual(to other: Self, in range: Range<Int>) -> Bool {
        description.utf8.dropFirst(range.lowerBound).prefix(range.count)
            .elementsEqual(other.description.utf8.dropFirst(range.lowerBound).prefix(range.count))
    }

    /// Parses the agents in a cookie, the newest choice last.
    public static func parseCookieValue(_ text: String) -> [Self] {
        text.split(separator: ".").suffix(maxCount).compactMap { Self($0) }
    }

    public static func cookieValue(for agents: [Self]) -> String {
        agents.suffix(maxCount).map(\.description).joined(separator: ".")
    }

    /// The Set-Cookie lines that pin a browser to this agent; empty if its cookie already does.
    ///
    /// The cookie has SameSite=None, so that cross-site requests carry it. A partitioned copy is set too, because
    /// browsers that block third-party cookies accept only that one in a frame.
    /// - Parameter known: the agents in the browser's cookie.
    public func makeSetCookieLines(updating known: [Self]) -> EscapedHeadText {
        if known.contains(self), !known.contains(where: { $0 != self && hasSameRoute(as: $0) }) { return "" }
        let value = Self.cookieValue(for: known.filter { !hasSameRoute(as: $0) && !hasSameProcess(as: $0) } + [self])
        let rest = "=\(value); Path=/; Secure; HttpOnly; SameSite=None"
        return """
            set-cookie: \(PikoCookies.agents)\(rest)\r
            set-cookie: \(PikoCookies.partitionedAgents)\(rest); Partitioned\r

            """
    }
}

/// The sticky services that became unavailable a moment ago. Their clients wait, because the agent may be restarting.
public struct RecentlyLostStickyAgents: Sendable {
    private var departures: [String: [(agent: StickyAgentID, time: Deadline)]] = [:]
    private var nextCleanup: Deadline = .distantPast

    public init() {}

    public mutating func recordDeparture(_ agent: StickyAgentID, of endpoint: String, now: Deadline) {
        if now >= nextCleanup {
            let wait = FailoverTiming.stickyWait
            departures = departures.mapValues { $0.filter { $0.time + wait > now } }.filter { !$1.isEmpty }
            nextCleanup = now + wait
        }
        departures[endpoint, default: []].append((agent, now))
    }

    /// When the service of one of these agents last became unavailable; nil if it did not do so recently.
    public func lastDeparture(of agents: [StickyAgentID], at endpoint: String) -> Deadline? {
        departures[endpoint]?.last { agents.contains(where: $0.agent.hasSameService) }?.time
    }
}
