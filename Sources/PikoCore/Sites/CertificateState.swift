// SPDX-License-Identifier: MIT
// The expiry and renewal state of a configured or ordered certificate, for warnings, metrics, the dashboard and the
// list of problems. A plain value.

public struct CertificateState: Equatable, Sendable {
    /// The host name or the port that it is for.
    public var name: String
    /// The configuration key that names the certificate's file; empty if the server orders and renews it with ACME.
    public var key = ""
    /// When the certificate expires; nil if there is no certificate yet.
    public var end: WallTime?
    /// How long before the expiry warnings begin. The certificate should have been renewed by then.
    public var notice: TimeAmount = .days(7)
    /// Why the last order or renewal failed; empty if it did not.
    public var reason = ""
    /// When piko retries the order; `.epoch`: at once, or no order is due.
    public var nextTry: WallTime = .epoch

    /// - Parameter start: when the certificate became valid. It is expiring in the last sixth of its life at most.
    public init(name: String, start: WallTime? = nil, end: WallTime?) {
        self.name = name
        self.end = end
        if let start, let end, start <= end { notice = min(notice, .seconds((end - start).wholeSeconds / 6)) }
    }

    /// Whether the certificate has expired, or will within `notice`.
    public func isExpiring(now: WallTime) -> Bool { end.map { $0 <= now + notice } ?? false }

    /// Whether an operator has to act: the certificate is expiring, or its first order has failed.
    public func needsAttention(now: WallTime) -> Bool { isExpiring(now: now) || end == nil && !reason.isEmpty }
}

/// Decides when to warn of an expiring certificate: once a day, and again when it has expired.
public struct ExpiryWarningThrottle: Sendable {
    private static let interval: TimeAmount = .days(1)

    private var lastWarnings: [String: (at: WallTime, isOver: Bool)] = [:]

    public init() {}

    /// Returns the certificates for which a warning is due, and records them as warned of.
    public mutating func takeDueWarnings(among states: [CertificateState], now: WallTime) -> [CertificateState] {
        let ending = states.filter { $0.isExpiring(now: now) }
        var next: [String: (at: WallTime, isOver: Bool)] = [:]
        defer { lastWarnings = next }

        return ending.filter { state in
            let id = "\(state.key) \(state.name)"
            let isOver = (state.end ?? .epoch) <= now
            if let last = lastWarnings[id], last.isOver == isOver, now < last.at + Self.interval {
                next[id] = last
                return false
            }
            next[id] = (now, isOver)
            return true
        }
    }
}
