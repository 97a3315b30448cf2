// SPDX-License-Identifier: MIT
// What the other end of a tunnel supports, by its handshake. A plain value; empty for Piko 0.9.

public struct PeerSupport: OptionSet, Sendable {
    public let rawValue: UInt16

    public init(rawValue: UInt16) { self.rawValue = rawValue }

    /// An agent moves its tunnel when it is asked to, and reconnects after a graceful close.
    public static let handover = Self(rawValue: 1 << 0)
    public static let sharingNotices = Self(rawValue: 1 << 1)
    public static let certificateNotices = Self(rawValue: 1 << 2)
    public static let keyNotices = Self(rawValue: 1 << 3)
    /// An agent presents a renewed token in the tunnel.
    public static let renewal = Self(rawValue: 1 << 4)

    /// A node accepts an agent's reports, and ignores those that it does not know.
    public static let reports = Self(rawValue: 1 << 5)

    /// As `sendsPreambles`, `hasChannels` and `namesCallers` of `HandshakeResponse`.
    public static let preambles = Self(rawValue: 1 << 6)
    public static let channels = Self(rawValue: 1 << 7)
    public static let callers = Self(rawValue: 1 << 8)
}
