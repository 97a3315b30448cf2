// SPDX-License-Identifier: MIT
// Divides the file descriptors of a node that several owners share. If they ran out, the node could not accept a
// connection to find its owner, so they are a limit like the configured ones. A plain value.

public struct DescriptorBudget: Equatable, Sendable {
    /// For connections beyond the limit.
    public let overdraft: Int
    /// For clients and agents together.
    public let connections: Int
    /// Agents leave an eighth of those to clients.
    public var agents: Int { max(connections - connections / 8, 1) }

    public init(descriptors: Int, loops: Int) {
        // Listeners keep three shares for refusals and for the admin port.
        let usable = max(descriptors - 3 * min(max(descriptors / 32, 8), 256) - 32 - 16 * loops, 16)
        overdraft = min(usable / 8, 2_048)
        // Handshakes and peers need some, too.
        connections = usable - overdraft - min(usable / 16, 2_048)
    }
}
