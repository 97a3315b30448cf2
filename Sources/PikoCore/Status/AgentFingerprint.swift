// SPDX-License-Identifier: MIT
// Identifies an agent in gossip. A plain value that is the same on all nodes.

/// Hashes of an agent's id and name. They tell a node where else an agent is connected, but nothing more about it.
public struct AgentFingerprint: Hashable, Sendable {
    package let id: UInt64
    package let name: UInt32

    package init(id: String = "", name: String = "") {
        self.id = StableHash.of(id)
        self.name = UInt32(truncatingIfNeeded: StableHash.of(name))
    }

    /// The form in gossip.
    var text: String { "\(String(id, radix: 36)).\(String(name, radix: 36))" }

    init?(text: some StringProtocol) {
        guard let dot = text.utf8.firstIndex(of: UInt8(ascii: ".")), let id = UInt64(text[..<dot], radix: 36),
            let name = UInt32(text[dot...].dropFirst(), radix: 36)
        else { return nil }
        self.id = id
        self.name = name
    }
}
