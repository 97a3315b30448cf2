// SPDX-License-Identifier: MIT
// A kernel lock that an agent holds for as long as its process runs. A free lock proves that it has exited. A plain
// value.

public struct AgentLivenessLock: Hashable, Sendable, CustomStringConvertible {
    /// The valid lock numbers. They fit into the code of a yamux go away frame.
    public static let numbers: Range<UInt32> = 0..<1 << 24
    private static let maxScopeLength = 64

    /// Identifies the agents that can test each other's locks. The agent sends a digest that identifies its machine,
    /// and the node adds the token's tenant and subject.
    public let scope: String
    public let number: UInt32

    public init(scope: String, number: UInt32) {
        assert(Self.numbers.contains(number))
        self.scope = scope
        self.number = number
    }

    /// Parses the format of `description`.
    public init?(_ text: some StringProtocol) {
        let parts = text.split(separator: ".")
        guard parts.count == 2, parts[0].utf8.count <= Self.maxScopeLength, let number = UInt32(parts[1], radix: 16),
            Self.numbers.contains(number)
        else { return nil }
        self.init(scope: String(parts[0]), number: number)
    }

    public var description: String { "\(scope).\(String(number, radix: 16))" }

    /// Whether the holder of this lock can test the other lock: it is another process in the same scope.
    public func canProbeLock(_ other: AgentLivenessLock) -> Bool { scope == other.scope && number != other.number }
}

/// A listener whose tunnel was lost while clients depended on it, and the lock of its process.
public struct LostAgent: Hashable, Sendable {
    /// The listener's name in the cluster.
    public let listener: ClusterListenerID
    public let lock: AgentLivenessLock

    public init(_ listener: ClusterListenerID, lock: AgentLivenessLock) {
        self.listener = listener
        self.lock = lock
    }

    /// The encoding for gossip: a listener name whose id is the lock and the listener's id, joined by a comma.
    public var joinedName: ClusterListenerID {
        ClusterListenerID(id: "\(lock),\(listener.id)", endpoint: listener.endpoint)
    }

    public init?(joinedName name: ClusterListenerID) {
        let parts = name.id.split(separator: ",")
        guard parts.count == 2, let lock = AgentLivenessLock(parts[0]) else { return nil }
        self.init(ClusterListenerID(id: String(parts[1]), endpoint: name.endpoint), lock: lock)
    }
}
