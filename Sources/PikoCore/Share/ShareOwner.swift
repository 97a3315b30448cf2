// SPDX-License-Identifier: MIT
// Whose share of a node's limits something uses. A plain value that is the same on all nodes.

/// A tenant, or else the subject of an agent's token, or the key that has enrolled a device.
public struct ShareOwner: Hashable, Sendable {
    /// Agents without a token, and connections that have named no endpoint.
    public static let unknown = ShareOwner(hash: 0)

    private let hash: UInt64

    private init(hash: UInt64) { self.hash = hash }

    /// - Parameter tenant: empty for none.
    public init(tenant: String, bearer: TokenBearer? = nil) {
        let name = bearer.map { $0.isDevice ? "key \($0.firstKey)" : "subject \($0.name)" }
        hash = (tenant.isEmpty ? name : "tenant \(tenant)").map(StableHash.of) ?? 0
    }

    /// For gossip.
    var text: String { String(hash, radix: 36) }

    init?(text: some StringProtocol) {
        guard let hash = UInt64(text, radix: 36) else { return nil }
        self.hash = hash
    }
}
