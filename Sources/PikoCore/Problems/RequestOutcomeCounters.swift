// SPDX-License-Identifier: MIT
// What the proxy counts for the list of problems. Plain values.

/// What happened to the requests and connections of an endpoint, an agent or a caller since the last poll.
public struct RequestOutcomeCounters: Sendable {
    /// A client that disconnects before this time counts as having cancelled, not as having timed out. The value is
    /// just below the common client timeout of one second.
    public static let minTimeout: TimeAmount = .milliseconds(900)

    /// The number of requests and connections. Each is counted when its response head arrives, because an event stream
    /// or a session may never end.
    public var requests: UInt64 = 0
    /// Attempts with a status of 500 or above, a broken response, or a session that failed before its first byte.
    public var failed: UInt64 = 0
    /// The requests that a node has refused, and the last reason. For an endpoint: because of its agent's settings.
    public var refused: UInt64 = 0
    public var refusal: String?
    /// Responses with a status below 400: to all clients, and to authenticated callers.
    public var served: UInt64 = 0
    public var servedKnown: UInt64 = 0
    /// Requests of authenticated callers to which the service has responded with 429.
    public var throttled: UInt64 = 0
    /// TCP sessions that the service has rejected, according to its agent.
    public var rejected: UInt64 = 0
    /// The service's other 4xx responses to known callers, and this node's refusals of clients that it cannot identify.
    public var refusals = RefusalCounts()
    /// Requests whose client disconnected before the response, and the longest time that one of them waited.
    public var abandoned: UInt64 = 0
    public var longestWait: TimeAmount = .zero
    /// Connections that got no response within `minTimeout`.
    public var timedOut: UInt64 = 0
    /// HTTP requests that got no response within `minTimeout`. This includes long polls that the client ends.
    public var unanswered: UInt64 = 0
    /// Whether any request was answered, succeeded or failed. Unlike the counters above, this and the following fields
    /// include requests that a peer has forwarded, which that peer counts.
    public var hasAnswer = false
    public var hasSuccess = false
    public var hasFailure = false
    /// Why the latest failed request failed; nil if only its status is known.
    public var cause: StaticString?
    public var status: UInt16?
    public var report: AgentErrorDescription?
    /// For an agent: its endpoint. For a caller: the endpoint of its last failure.
    public var target: String?
    public var agent: FleetAgent.StableIdentity?

    public init() {}
}

/// Why a client was refused.
public enum ClientRefusalReason: Hashable, Sendable {
    case ofService(status: UInt16)
    case ofNode(error: String)
    /// A stranger's name for the endpoint is never quoted.
    case unknownEndpoint(String, isOfStranger: Bool = false)
    case handshake(error: String)
}

public struct RefusalCounts: Sendable {
    /// The maximum number of different reasons, which bounds the memory that a scanner can use. A real fault repeats
    /// the same error, so it is among the first reasons recorded.
    private static let maxKinds = 16

    public private(set) var all: [ClientRefusalReason: UInt64] = [:]

    public init() {}

    public mutating func add(_ refusal: ClientRefusalReason, count: UInt64 = 1) {
        guard all.count < Self.maxKinds || all[refusal] != nil else { return }
        all[refusal, default: 0] &+= count
    }

    public mutating func add(_ other: RefusalCounts) {
        for (refusal, count) in other.all { add(refusal, count: count) }
    }
}

/// The bearer of a token that a node has accepted.
public struct AuthenticatedCaller: Codable, Equatable, Sendable {
    public let name: String
    /// All names under which the token can be revoked.
    public let names: [String]

    public init(name: String, names: [String]) {
        self.name = name
        self.names = names
    }
}

/// The request outcomes that one event loop has counted since the last poll.
public struct LoopRequestOutcomes: Sendable {
    public var endpoints: [String: RequestOutcomeCounters] = [:]
    /// The key names the agent and its endpoint, and is the same on all nodes.
    public var agents: [(key: String, outcomes: RequestOutcomeCounters)] = []
    public var callers: [String: RequestOutcomeCounters] = [:]
    /// Requests and connections that matched no known endpoint.
    public var unrouted = RefusalCounts()
    /// Some accepted tokens of each caller, by their digests.
    public var tokens: [String: AuthenticatedCaller] = [:]

    public init() {}
}
