// SPDX-License-Identifier: MIT
// Whether a tunnel should get new requests, as its node sees it. A pure value: it takes events and the time.

/// What a node knows about one tunnel, its agent and its service. `tier` ranks it, and `EndpointGossipAttribute`
/// announces it to the peers.
public struct TunnelCondition: Sendable {
    public enum Event: Sendable {
        case notice(TunnelNotice, queueTimeout: TimeAmount)
        /// The service has refused or reset this client's connection.
        case clientFailed(NumericAddress?)
        case silenceChanged(isSilent: Bool)
        /// A standby is back from an outage that its primary may have shared. A zero timeout is no limit.
        case standbyReturned(requestTimeout: TimeAmount)
        case retired
        /// Send it at `nextDeadline`.
        case deadlinePassed
    }

    public let isStandby: Bool
    /// What the agent has last reported about its service.
    public private(set) var health: ServiceHealth
    /// The agent has announced its shutdown. That says nothing about the health of its service.
    public private(set) var isStopping: Bool = false
    /// The agent has given up the endpoint.
    public private(set) var isWithdrawn: Bool = false
    /// The agent has not answered the last ping.
    public private(set) var isSilent: Bool = false
    /// The tunnel never gets new streams again. Its open streams continue.
    public private(set) var isRetired: Bool = false
    /// Until when requests wait for the service to restart.
    public private(set) var restartEnd: Deadline?
    public private(set) var tier: UpstreamHealthTier = .healthy
    /// The targets of a network listener whose dials time out.
    public private(set) var targets: [TargetDigest: TargetHealth.State] = [:]
    private var hasOutage: Bool = false
    private var failures: PassiveHealthCheck = PassiveHealthCheck()
    private var avoidanceEnd: Deadline?
    private var holdEnd: Deadline?

    public init(isStandby: Bool = false, health: ServiceHealth = .healthy) {
        self.isStandby = isStandby
        self.health = health
        tier = currentTier
    }

    /// Returns whether the change has to be published.
    public mutating func handle(_ event: Event, now: Deadline) -> Bool {
        defer { tier = currentTier }

        switch event {
        case .notice(let notice, let queueTimeout): return receive(notice, queueTimeout: queueTimeout, now: now)
        case .clientFailed(let client):
            guard !isDisabled, failures.recordFailure(of: client, now: now) else { return false }
            return exchange(&avoidanceEnd, with: now + PassiveHealthCheck.memory) == nil
        case .silenceChanged(let isSilent): self.isSilent = isSilent
        case .standbyReturned(let timeout):
            // A request that has waited must leave the standby time to respond.
            holdEnd = now + min(FailoverTiming.standbyHold, timeout > .zero ? timeout / 2 : .max)
        case .retired: isRetired = true
        case .deadlinePassed:
            for end in [\Self.restartEnd, \.avoidanceEnd, \.holdEnd] where self[keyPath: end] ?? now <= now {
                self[keyPath: end] = nil
            }
        }
        return true
    }

    private mutating func receive(_ notice: TunnelNotice, queueTimeout: TimeAmount, now: Deadline) -> Bool {
        switch notice {
        case .health(.withdrawn): return !exchange(&isWithdrawn, with: true)
        case .health(.stopping): return !exchange(&isStopping, with: true)
        case .health(let reported): return exchange(&health, with: reported) != reported
        case .outage(let report):
            let time = report.remainingQueueTime(timeout: queueTimeout)
            hasOutage = report != .ended
            restartEnd = time > .zero ? now + time : nil
        case .target(let report):
            guard targets.count < UnresponsiveTargets.limit || targets[report.target] != nil else { return false }
            targets[report.target] = report.state == .responds ? nil : report.state
        default: return !notice.isReport && !exchange(&isRetired, with: true)
        }
        return true
    }

    private var currentTier: UpstreamHealthTier {
        if health != .healthy || hasOutage || avoidanceEnd != nil { return .unhealthy }
        if isStandby { return isStopping ? .stoppingStandby : .standby }
        return isStopping ? .stopping : .healthy
    }

    func tier(for target: TargetDigest?) -> UpstreamHealthTier {
        if let target, targets[target] != nil { .unhealthy } else { tier }
    }

    public var nextDeadline: Deadline? { [restartEnd, avoidanceEnd, holdEnd].compactMap(\.self).min() }
    public var isSelectable: Bool { !isSilent && !isRetired }
    @inlinable public var isDisabled: Bool { if case .disabled = health { true } else { false } }
    @inlinable public var isRestarting: Bool { restartEnd != nil }

    /// After a restart of the ingress or of the only node, primary and standby redial at random times. Pools and sticky
    /// clients would stay with the first one. So for a moment, all nodes queue the requests that only a standby could
    /// take.
    var expectsPrimary: Bool { holdEnd != nil }

    /// A crashing ingress may close the primary's tunnel first, so a standby answers a ping before it takes over.
    public var needsFirstPing: Bool { isStandby }

    /// The health for the endpoint's state. A service that has not been checked yet counts as healthy.
    public var reportedHealth: ServiceHealth {
        guard health == .healthy || health == .unchecked else { return health }
        return hasOutage ? .refuses : .healthy
    }

    /// What is wrong with the service; nil if it is healthy, disabled or not checked yet.
    public func problem(naming known: [TargetDigest: NetworkTarget]) -> String? {
        guard [.healthy, .unchecked, .disabled].contains(health) else { return health.text }
        let down = targets.filter { $0.value == .unresponsive }.keys
        let names = down.compactMap { known[$0]?.description }.sorted()
        guard let first = names.first else { return down.isEmpty ? nil : "one of its targets does not respond" }
        let others = down.count > 1 ? ", and neither do \(down.count - 1) more" : ""
        return "its target \(first) does not respond\(others)"
    }
}
