// SPDX-License-Identifier: MIT
// The owner to whose fair share a connection or a table entry counts. A plain value that is the same on all nodes.

/// A tenant, or else the subject of an agent's token, or the key that has enrolled a device.
public struct FairShareOwner: Hashable, Sendable {
    /// Agents without a token, and connections that have named no endpoint.
    public static let unknown = FairShareOwner(hash: 0)

    package let hash: UInt64

    package init(hash: UInt64) { self.hash = hash }

    package init(name: String) { hash = StableHash.of(name) }

    /// The form in gossip.
    var text: String { String(hash, radix: 36) }

    init?(text: some StringProtocol) {
        guard let hash = UInt64(text, radix: 36) else { return nil }
        self.hash = hash
    }
}
