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

    /// A node's levels of `x-piko-health`, from 1 to 4. Each includes the lower ones. From `reasons` on, a stop does
    /// not change the service's health. Only with `anyNotice` does a node keep a tunnel that sends an unknown code.
    public static let health = Self(rawValue: 0b0001 << 5)
    public static let outages = Self(rawValue: 0b0011 << 5)
    public static let reasons = Self(rawValue: 0b0111 << 5)
    public static let anyNotice = Self(rawValue: 0b1111 << 5)

    /// As `sendsPreambles`, `hasChannels` and `namesCallers` of `HandshakeResponse`.
    public static let preambles = Self(rawValue: 1 << 9)
    public static let channels = Self(rawValue: 1 << 10)
    public static let callers = Self(rawValue: 1 << 11)
}
