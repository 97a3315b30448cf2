// SPDX-License-Identifier: MIT
// The state of an endpoint, as all lists, events and metrics show it. Plain values.

/// Ordered by severity. The raw value is used in JSON and in metrics.
public enum EndpointState: String, CaseIterable, Comparable, Sendable {
    case online
    /// All its listeners are disabled by their owner.
    case disabled
    /// Some of its services are unhealthy, or many of its requests fail.
    case degraded
    /// An agent is connected, but no service works.
    case serviceDown = "service_down"
    /// No agent is connected.
    case offline

    public static func < (left: Self, right: Self) -> Bool {
        left != right && allCases.first { $0 == left || $0 == right } == left
    }

    /// A JSON object with the number of endpoints in each state.
    public static func countsAsJSON(of states: [EndpointState]) -> JSONValue {
        countsAsJSON(states.reduce(into: [:]) { $0[$1, default: 0] += 1 })
    }

    public static func countsAsJSON(_ counts: [EndpointState: Int]) -> JSONValue {
        .object(allCases.map { ($0.rawValue, JSONValue.number(UInt64(counts[$0] ?? 0))) })
    }
}

public struct EndpointStatus: Equatable, Sendable {
    /// The status of an endpoint that has been offline for so long that only the shared table has it.
    public static let longOffline = EndpointStatus(.offline, reason: "no agent is connected")

    public let state: EndpointState
    /// Empty if the endpoint is online. Clients may read it, so it contains no name or address.
    public let reason: String
    /// nil if unknown.
    public var since: WallTime?
    /// Whether the endpoint is offline because its agent was revoked.
    public var isRevoked = false

    public init(_ state: EndpointState, reason: String = "", since: WallTime? = nil) {
        self.state = state
        self.reason = reason
        self.since = since
    }

    /// - Parameter time: formats `state_since` like the other times of the same response.
    public func jsonFields(time: (WallTime) -> JSONValue = { .number($0.wholeUnixSeconds) }) -> [(String, JSONValue)] {
        [("state", .text(state.rawValue)), ("state_since", since.map(time) ?? .null), ("state_reason", .text(reason))]
    }

    public func json(of endpoint: String) -> JSONValue { .object([("endpoint_id", .text(endpoint))] + jsonFields()) }

    /// The field `endpoint_states`.
    public static func endpointStatesField(_ statuses: [String: EndpointStatus]) -> (String, JSONValue) {
        ("endpoint_states", .list(statuses.sorted { $0.key < $1.key }.map { $0.value.json(of: $0.key) }))
    }
}
