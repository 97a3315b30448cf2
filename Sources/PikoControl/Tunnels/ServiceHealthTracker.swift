// SPDX-License-Identifier: MIT
// The health of an agent's service, from the agent's reports and from failed clients. Loop-confined.

import PikoCore
import PikoEngine

final class ServiceHealthTracker {
    /// The health that the agent has last reported.
    private(set) var health = ServiceHealth.healthy
    private var failures = PassiveHealthCheck()
    /// Armed while load balancing avoids the service, because it has refused or reset several clients.
    private var avoidance: Timer?
    /// Armed while requests wait for the service to restart.
    private var restart: Timer?
    /// The targets of a network listener whose dials time out.
    private var targets: [TargetDigest: TargetHealth.State] = [:]
    /// The targets of recent sessions, because a report has only a digest.
    private var targetNames: [TargetDigest: NetworkTarget] = [:]
    private static let maxTargetNames: Int = 256
    /// Called when the health of the service or the state of its tunnel changes.
    var onChange: () -> Void = {}

    var isUnhealthy: Bool { health != .healthy || avoidance != nil || hasOutage }
    var isRestarting: Bool { restart != nil }
    /// Whether the agent is draining. That says nothing about the health of its service.
    private(set) var isStopping = false
    var isDisabled: Bool { health == .disabled }
    /// Whether the agent has given up the endpoint.
    private(set) var isWithdrawn = false
    private var hasOutage = false

    /// The health for the endpoint's state. A service that has not been checked yet counts as healthy.
    var reportedHealth: ServiceHealth {
        guard health == .healthy || health == .unchecked else { return health }
        return hasOutage ? .refuses : .healthy
    }

    /// What is wrong with the service; nil if it is healthy, disabled or not checked yet.
    var healthProblem: String? {
        guard [.healthy, .unchecked, .disabled].contains(health) else { return health.text }
        let down = targets.filter { $0.value == .unresponsive }.keys
        let names = down.compactMap { targetNames[$0]?.description }.sorted()
        guard let first = names.first else { return down.isEmpty ? nil : "one of its targets does not respond" }
        let others = down.count > 1 ? ", and neither do \(down.count - 1) more" : ""
        return "its target \(first) does not respond\(others)"
    }

    var unresponsiveTargets: Set<TargetDigest> { Set(targets.keys) }

    func recordSession(to target: NetworkTarget) {
        if targetNames.count >= Self.maxTargetNames { targetNames = targetNames.filter { targets[$0.key] != nil } }
        targetNames[TargetDigest(target)] = target
    }

    func update(target report: TargetHealth) {
        guard targets.count < UnresponsiveTargets.limit || targets[report.target] != nil else { return }
        targets[report.target] = report.state == .responds ? nil : report.state
        onChange()
    }

    func update(outage: ServiceOutageReport, queueTimeout: TimeAmount, on loop: EventLoop) {
        hasOutage = outage != .ended
        expectRestart(within: outage.remainingQueueTime(timeout: queueTimeout), on: loop)
    }

    func update(health: ServiceHealth) {
        if health == .withdrawn {
            isWithdrawn = true
            return
        }

        guard health == .stopping ? !isStopping : self.health != health else { return }
        if health == .stopping { isStopping = true } else { self.health = health }
        onChange()
    }

    /// Makes requests wait for the service for this long from now. Zero ends the wait.
    func expectRestart(within time: TimeAmount, on loop: EventLoop) {
        restart = time == .zero ? nil : Timer(on: loop) { [unowned self] in expectRestart(within: .zero, on: loop) }
        restart?.arm(time)
        onChange()
    }

    /// Records that the service has refused or reset a client's connection. If that happens to several clients, load
    /// balancing avoids the service for a while.
    func recordFailure(of client: NumericAddress?, on loop: EventLoop) {
        guard !isDisabled, failures.recordFailure(of: client, now: loop.now) else { return }

        let isNew = avoidance == nil
        let timer =
            avoidance
            ?? Timer(on: loop) { [unowned self] in
                avoidance = nil
                onChange()
            }

        timer.arm(PassiveHealthCheck.memory)
        avoidance = timer
        if isNew { onChange() }
    }

    /// Clears the health state after the agent has disconnected.
    func reset() {
        avoidance = nil
        restart = nil
        health = .healthy
        targets = [:]
        isStopping = false
        onChange()
    }
}
