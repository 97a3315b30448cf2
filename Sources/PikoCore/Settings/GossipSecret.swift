// SPDX-License-Identifier: MIT
// A secret in `cluster.gossip.keys`: 32 bytes, written in hex or base64. A plain value whose description does not
// reveal it.

/// A secret that the nodes of a cluster share.
public struct GossipSecret: Hashable, Sendable, CustomStringConvertible {
    public static let size = 32
    /// `size` bytes.
    public let bytes: [UInt8]

    /// Reads 64 hex digits, or base64 (RFC 4648 4) with or without padding. Returns nil for anything else.
    public init?(_ text: some StringProtocol) {
        let text = Array(text.utf8)
        guard let bytes = text.count == 2 * Self.size ? Self.hex(text) : Base64.decode(text), bytes.count == Self.size
        else { return nil }
        self.bytes = bytes
    }

    public init(bytes: [UInt8]) {
        precondition(bytes.count == Self.size, "a secret has \(Self.size) bytes")
        self.bytes = bytes
    }

    public var description: String { "[secret]" }

    /// The secret in hex, which `init(_:)` can read.
    public var text: String { Hex.encode(bytes) }

    private static func hex(_ text: [UInt8]) -> [UInt8]? {
        let digits = text.compactMap(PercentEncoding.value)
        guard digits.count == text.count else { return nil }
        return stride(from: 0, to: digits.count, by: 2).map { digits[$0] << 4 | digits[$0 + 1] }
    }
}
