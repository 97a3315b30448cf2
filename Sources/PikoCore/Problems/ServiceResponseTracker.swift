// SPDX-License-Identifier: MIT
// Tracks whether a TCP service still responds in any of its sessions. A plain value.

/// A load balancer without a backend reads a message and closes. So does PostgreSQL for a cancel request, but it then
/// responds in the session of the cancelled query. The other sessions therefore tell the two apart. Their bytes are
/// copied in C, so this type samples their counters, and only when it has no recent response on record.
public struct ServiceResponseTracker: Sendable {
    static let maxSilence: TimeAmount = .seconds(30)

    private var lastResponse: Deadline?
    private var lastSample: UInt64 = 0

    public init() {}

    /// Some services, such as syslog, never respond.
    public var hasResponded: Bool { lastResponse != nil }

    /// A session has ended in which the service sent something.
    public mutating func recordResponse(at now: Deadline) {
        lastResponse = now
        lastSample = 0
    }

    /// - Parameter openSessionBytes: adds up the bytes that the service has sent in the sessions that are open.
    public mutating func hasStoppedResponding(at now: Deadline, openSessionBytes: () -> UInt64) -> Bool {
        if let lastResponse, now - lastResponse < Self.maxSilence { return false }

        let sample = openSessionBytes()
        guard sample != lastSample else { return hasResponded }
        lastSample = sample
        lastResponse = now
        return false
    }
}
