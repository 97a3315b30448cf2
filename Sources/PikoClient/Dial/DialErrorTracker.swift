// SPDX-License-Identifier: MIT
// Finds the error that kept a listener from connecting, so that it can report it afterwards. A plain value.

import PikoCore
import PikoEngine

/// Measures how long each dial error lasts during one outage.
struct DialErrorTracker {
    /// Shorter outages are not reported: they are restarts of the server or of its load balancer.
    private static let minOutage: TimeAmount = .seconds(10)
    private static let maxErrors = 16

    private var durations: [AgentError: TimeAmount] = [:]
    private var last: (error: AgentError, at: Deadline)?

    mutating func record(_ failure: DialFailure, now: Deadline) {
        addDurationOfLastError(now: now)
        last = AgentError(failure).map { ($0, now) }
    }

    /// Ends the outage and returns the error that lasted longest. The most recent error is less useful, because the
    /// repair itself, such as a restart, often causes it.
    mutating func takeLongestError(now: Deadline) -> AgentError? {
        defer { self = DialErrorTracker() }
        // The sum omits the backoff after the last failure, during which the server may already have been back.
        guard durations.values.reduce(.zero, +) >= Self.minOutage else { return nil }
        addDurationOfLastError(now: now)
        return durations.max { $0.value < $1.value }?.key
    }

    private mutating func addDurationOfLastError(now: Deadline) {
        guard let last, durations[last.error] != nil || durations.count < Self.maxErrors else { return }
        durations[last.error, default: .zero] += now - last.at
    }
}

extension AgentError {
    package init(_ kind: Kind, error: EngineError) { self.init(kind, number: UInt16(clamping: error.code.magnitude)) }

    /// Returns nil if a node refused the agent, because the node knows that reason already.
    fileprivate init?(_ failure: DialFailure) {
        switch failure.reason {
        case .transport(let error): self.init(.serverDial, error: error)
        case .proxy(_, .unreachable(let error)): self.init(.proxyDial, error: error)
        case .proxy(_, .refused(let status, _, _)): self.init(.proxyStatus, number: UInt16(clamping: status))
        case .proxy(_, .credentials), .proxy(_, .unsupportedSchemes): self.init(.proxyStatus, number: 407)
        case .proxy: self.init(.proxyStatus)
        case .refused(let refusal):
            guard refusal.isForeign || ![401, 403, 410, 423].contains(refusal.status) else { return nil }
            self.init(.serverStatus, number: UInt16(clamping: refusal.status))
        case .token: self.init(.tokenFile)
        default: self.init(.invalidResponse)
        }
    }
}
