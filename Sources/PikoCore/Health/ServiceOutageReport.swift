// SPDX-License-Identifier: MIT
// A service that refuses connections may only be restarting. Its agent tracks that and reports it to the nodes, which
// queue the requests meanwhile. Plain values without clock or sockets.

/// An agent's report that a service that it could reach before has gone down or come back.
public enum ServiceOutageReport: Equatable, Sendable {
    case ended
    /// The service refuses connections. `secondsAgo` is nil if the agent has not used the service recently, and so does
    /// not know when the outage began.
    case began(secondsAgo: UInt8?)

    /// The maximum time that requests are queued if the start of the outage is unknown. It is short, because such an
    /// outage is rarely a restart.
    private static let maxUnknownWait: TimeAmount = .seconds(3)

    /// How long from now requests may wait for the service.
    public func remainingQueueTime(timeout: TimeAmount) -> TimeAmount {
        guard case .began(let seconds) = self else { return .zero }
        guard let seconds else { return min(timeout, Self.maxUnknownWait) }
        return timeout - .seconds(UInt64(seconds))
    }
}

/// Decides what an agent reports, and when it probes its service with a connection.
public struct OutageTracker: Sendable {
    /// A service that has closed its last idle connection is probed once after this time: it may have stopped.
    public static let idleProbeDelay: TimeAmount = .seconds(5)
    /// A failure within this time after the last use counts as a new outage. A later one has an unknown age.
    private static let freshness: TimeAmount = .seconds(10)
    /// During this first part of an outage, requests are probably queued, so the agent probes often.
    private static let restartTime: TimeAmount = .seconds(15)

    private var lastUp: Deadline?
    private var downSince: Deadline?
    /// Not healthy if the last dial has failed, and that is no restart: requests go to other agents instead of waiting.
    /// `isSilent` stands for a timeout. `unchecked` only lowers the agent's rank, since its error names the cause.
    public private(set) var dialHealth: ServiceHealth = .healthy
    private var lastFailure: Deadline?
    private var isUnconfirmed: Bool = false

    public init() {}

    /// The part of `dialHealth` that the nodes get.
    public var reportedHealth: ServiceHealth { isUnconfirmed ? .healthy : dialHealth }

    /// Holds back the failure that is recorded next, if it is an isolated one of a service that was up. A report would
    /// move all sticky users to another service for good, so a probe or another client has to confirm it first.
    public mutating func requireConfirmation(at now: Deadline) {
        let isIsolated: Bool = lastFailure.map { now - $0 > Self.freshness } ?? true
        isUnconfirmed = isIsolated && lastUp != nil && dialHealth == .healthy
        lastFailure = now
    }

    /// Records that the service has accepted a connection. Returns the report to send if this ends an outage.
    public mutating func recordSuccessfulConnect(at now: Deadline) -> ServiceOutageReport? {
        lastUp = now
        dialHealth = .healthy
        defer { downSince = nil }
        return downSince == nil ? nil : .ended
    }

    /// Records that an existing connection has worked until now. This does not end an outage, because the service may
    /// still refuse new connections.
    public mutating func recordConnectionUse(at now: Deadline) { lastUp = now }

    /// Records a failed connection attempt. Returns the report to send if this begins an outage. A service that was
    /// never up has no outage.
    public mutating func recordFailedConnect(isProbe: Bool, at now: Deadline) -> ServiceOutageReport? {
        dialHealth = lastUp == nil ? .unchecked : .healthy
        guard let lastUp, downSince == nil else { return nil }
        downSince = now
        let age = now - lastUp
        if isProbe { return .began(secondsAgo: UInt8(clamping: age.wholeSeconds)) }
        return .began(secondsAgo: age <= Self.freshness ? 0 : nil)
    }

    public mutating func recordDialTimeout() { dialHealth = .isSilent }

    /// Records a failure that a restart does not explain, such as an untrusted certificate.
    public mutating func recordDialError() { dialHealth = .unchecked }

    public var hasOutage: Bool { downSince != nil }

    /// The time until the next probe; nil while dials succeed.
    public func probeDelay(at now: Deadline) -> TimeAmount? {
        guard let downSince else { return dialHealth == .healthy ? nil : .seconds(3) }
        return now - downSince < Self.restartTime ? .milliseconds(100) : .seconds(5)
    }
}
