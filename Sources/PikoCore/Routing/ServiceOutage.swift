// SPDX-License-Identifier: MIT
// A service that refuses connections may only be restarting. Its agent tracks that and reports it to the nodes, which
// queue the requests meanwhile. Plain values without clock or sockets; times are in milliseconds.

/// What an agent reports about a service that it had reached before. It travels as the code of a note in the tunnel.
public enum ServiceOutage: Equatable, Sendable {
    case ended
    /// The service refuses connections. nil: the agent has not used it lately, and does not know since when.
    case began(secondsAgo: UInt8?)

    private static let firstCode: UInt32 = 2000
    /// An outage of unknown age is seldom a restart, so requests wait only for a quick one.
    private static let maxUnknownWait: UInt64 = 3_000

    /// nil if the code says something else.
    public init?(code: UInt32) {
        switch code {
        case Self.firstCode: self = .ended
        case Self.firstCode + 1: self = .began(secondsAgo: nil)
        case Self.firstCode + 2...Self.firstCode + 257: self = .began(secondsAgo: UInt8(code - Self.firstCode - 2))
        default: return nil
        }
    }

    public var code: UInt32 {
        guard case .began(let seconds) = self else { return Self.firstCode }
        return Self.firstCode + (seconds.map { UInt32($0) + 2 } ?? 1)
    }

    /// For how long from now requests wait for the service.
    public func wait(timeout: UInt64) -> UInt64 {
        guard case .began(let seconds) = self else { return 0 }
        guard let seconds else { return min(timeout, Self.maxUnknownWait) }
        return timeout - min(timeout, UInt64(seconds) * 1000)
    }
}

/// Decides what an agent reports, and when it probes its service with a connection.
public struct OutageTracker: Sendable {
    /// A service that has closed its last idle connection is probed once after this time: it may have stopped.
    public static let idleProbeDelay: UInt64 = 5_000
    /// For how long a use of the service shows that a following outage is new.
    private static let freshness: UInt64 = 10_000
    /// Probes are frequent while requests probably wait.
    private static let restartTime: UInt64 = 15_000

    private var lastUp: UInt64?
    private var downSince: UInt64?

    public init() {}

    /// The service has accepted a connection.
    public mutating func didConnect(at now: UInt64) -> ServiceOutage? {
        lastUp = now
        defer { downSince = nil }
        return downSince == nil ? nil : .ended
    }

    /// A connection has worked until now. That does not show that the service accepts new ones.
    public mutating func didUse(at now: UInt64) { lastUp = now }

    /// A connection has failed. A service that was never up has no outage.
    public mutating func didFail(isProbe: Bool, at now: UInt64) -> ServiceOutage? {
        guard let lastUp, downSince == nil else { return nil }
        downSince = now
        let age = now &- lastUp
        if isProbe { return .began(secondsAgo: UInt8(clamping: age / 1000)) }
        return .began(secondsAgo: age <= Self.freshness ? 0 : nil)
    }

    /// The time until the next probe; nil unless there is an outage.
    public func probeDelay(at now: UInt64) -> UInt64? { downSince.map { now &- $0 < Self.restartTime ? 100 : 5_000 } }
}
