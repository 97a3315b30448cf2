// SPDX-License-Identifier: MIT
// Which of an endpoint's upstreams get a request. Tunnels and other nodes are ranked by the same rule. Plain values.

/// How suitable a service is for a new client, the best first.
public enum UpstreamHealthTier: Comparable, Sendable {
    case healthy
    /// The service is healthy, but its agent or its node is shutting down.
    case stopping
    /// The service is healthy, and its agent serves only if no other can.
    case standby
    /// A standby that is shutting down, or whose node is.
    case stoppingStandby
    /// The service fails its health check, or has not passed its first one.
    case unhealthy
}

/// The priority of an upstream for one request. The request goes to one of the upstreams with the lowest rank.
public struct UpstreamRank: Comparable, Sendable {
    /// Whether the client's cookie names this service, and the service is not unhealthy.
    public let isSticky: Bool
    public let fitness: UpstreamHealthTier
    /// How many newer agents the client's cookie has; `.max` if it does not name this service.
    private let age: Int
    private let isOtherProcess: Bool

    /// - Parameters:
    ///   - agent: the upstream's sticky id; nil if it is not sticky.
    ///   - preferred: the agents that the client remembers, the newest choice last.
    public init(_ fitness: UpstreamHealthTier, agent: StickyAgentID? = nil, preferred: [StickyAgentID] = []) {
        let index = agent.flatMap { preferred.lastIndex(where: $0.hasSameService) }
        self.fitness = fitness
        isSticky = index != nil && fitness != .unhealthy
        age = index.map { preferred.count - 1 - $0 } ?? .max
        isOtherProcess = !(agent.map { preferred.contains(where: $0.hasSameProcess) } ?? false)
    }

    public static func < (one: Self, other: Self) -> Bool {
        if one.isSticky != other.isSticky { return one.isSticky }
        if one.isSticky, one.age != other.age { return one.age < other.age }
        if one.fitness != other.fitness { return one.fitness < other.fitness }
        if one.age != other.age { return one.age < other.age }
        return !one.isOtherProcess && other.isOtherProcess
    }
}
