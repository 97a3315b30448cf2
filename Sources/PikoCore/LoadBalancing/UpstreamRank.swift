// SPDX-License-Identifier: MIT
// Which of an endpoint's upstreams get a request. Tunnels and other nodes are ranked by the same rule. Plain values.

/// How suitable a service is for a new client, the best first.
public enum UpstreamHealthTier: Comparable, Sendable {
    case healthy
    /// The service is healthy, but its node is shutting down. Sessions then resume on another node.
    case onStoppingNode
    /// The service is healthy, and its agent serves only if no other can.
    case standby
    case standbyOnStoppingNode
    /// The service is healthy, but its agent is shutting down, and will cut the sessions that it gets now.
    case stopping
    case stoppingStandby
    /// The service fails its health check, or has not passed its first one.
    case unhealthy

    var isStandby: Bool { self == .standby || self == .standbyOnStoppingNode || self == .stoppingStandby }

    /// The tier of such a tunnel while its node is shutting down.
    public var whileNodeStops: Self {
        switch self {
        case .healthy: .onStoppingNode
        case .standby: .standbyOnStoppingNode
        default: self
        }
    }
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
