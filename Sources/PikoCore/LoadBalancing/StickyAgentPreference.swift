// SPDX-License-Identifier: MIT
// Which of an endpoint's sticky agents gets the TCP connections of a forward. A plain value.

/// The value of `x-piko-affinity`: a seed, a dot, and the id of the agent that the forward has used last.
public struct StickyAgentPreference: Equatable, Sendable {
    public static var field: StaticString { "x-piko-affinity" }

    /// Random for each forward.
    private let seed: UInt64
    private let last: StickyAgentID?

    public init(seed: UInt64, last: StickyAgentID?) {
        self.seed = seed
        self.last = last
    }

    public init?(fieldValue: some Collection<UInt8>) {
        let parts = String(decoding: fieldValue.prefix(64), as: UTF8.self).split(separator: ".")
        guard let seed = parts.first.flatMap({ UInt64($0, radix: 16) }) else { return nil }
        self.init(seed: seed, last: parts.dropFirst().first.flatMap { StickyAgentID($0) })
    }

    public var fieldValue: String { String(seed, radix: 16) + (last.map { ".\($0)" } ?? "") }

    /// Selects the agent that the forward used last, if that agent or a restarted one for the same service is
    /// available. Otherwise it uses rendezvous hashing on the seed, so that all nodes select the same agent for the
    /// connections that a pool opens at once. A standby keeps its forwards, but is not chosen for new ones.
    public func selectAgent(among marks: some Collection<EndpointGossipAttribute>) -> StickyAgentID? {
        let agents = marks.compactMap { mark -> StickyAgentID? in
            if case .agent(let agent) = mark { agent } else { nil }
        }
        if let last, agents.contains(where: last.hasSameService) { return last }
        let primaries = agents.filter { !marks.contains(.standbyAgent($0)) }
        return primaries.max { StableHash.of("\(seed) \($0)") < StableHash.of("\(seed) \($1)") }
    }
}
