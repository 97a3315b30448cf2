// SPDX-License-Identifier: MIT
// The part of an `UpstreamSearch` that crosses hops, and its wire format. Plain values.

/// Identifies an agent's listener on all nodes that have a tunnel of it.
public struct AgentDigest: Hashable, Sendable {
    let value: UInt32
}

extension AgentDigest {
    public init(publicName: String) { self.init(value: UInt32(truncatingIfNeeded: StableHash.of(publicName))) }
}

/// The value of `x-piko-search`, in a request to a peer and in the peer's refusal.
public struct SearchProgress: Equatable, Sendable {
    static let maxAgents: Int = 16
    private static let maxLength: Int = 512

    /// How much of the queue timeout is used up.
    var waited: TimeAmount = .zero
    /// The agents that could not reach their services. Their other tunnels would only repeat the dial.
    private(set) var failedAgents: [AgentDigest] = []
    /// The sender has no better choice, even if the receiver's services are unhealthy.
    var isLastResort: Bool = false

    @inline(__always)
    init() {}

    /// Ignores elements that it does not know.
    public init(fieldValue: some Collection<UInt8>) {
        let text = String(decoding: fieldValue.prefix(Self.maxLength), as: UTF8.self)
        for element in text.split(whereSeparator: { $0 == "," || $0 == " " }) {
            let parts = element.split(separator: "=")
            switch (parts.first, parts.last) {
            case ("waited"?, let number?): waited = .milliseconds(UInt64(number) ?? 0)
            case ("failed"?, let digest?): UInt32(digest, radix: 16).map { recordFailure(of: AgentDigest(value: $0)) }
            case ("last"?, _): isLastResort = true
            default: break
            }
        }
    }

    /// nil if nothing has happened yet.
    public var fieldValue: String? {
        guard waited > .zero || !failedAgents.isEmpty || isLastResort else { return nil }
        let agents = failedAgents.map { ", failed=\(String($0.value, radix: 16))" }
        return "waited=\(waited.milliseconds)\(agents.joined())\(isLastResort ? ", last" : "")"
    }

    mutating func recordFailure(of agent: AgentDigest) {
        if failedAgents.count < Self.maxAgents, !failedAgents.contains(agent) { failedAgents.append(agent) }
    }

    mutating func forgetFailedAgents() { failedAgents = [] }
}
