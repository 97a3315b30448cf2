// SPDX-License-Identifier: MIT
// The periodic work of a node: it samples the traffic of tunnels, and drops the counters of endpoints that were
// offline for long. Control loop only.

import PikoCluster
import PikoCore
import PikoDirectory
import PikoEngine
import PikoProxy
import PikoRuntime

final class Housekeeping {
    private static let interval: TimeAmount = .seconds(10)
    /// Time between two records of the tokens that open tunnels and connections use.
    private static let tokenInterval: TimeAmount = .minutes(1)

    private let node: ServerNode
    private let loop: EventLoop
    private let builder: BackgroundJobQueue
    private var timer: Timer?
    private var nextTokenRecord: Deadline = .distantPast
    /// Whether the log has reported that `metrics.endpoints` is reached.
    private var hasReportedLimit = false
    var observers: [(_ forgotten: Set<String>) -> Void] = []

    init(_ node: ServerNode, builder: BackgroundJobQueue, on loop: EventLoop) {
        self.node = node
        self.builder = builder
        self.loop = loop
        timer = Timer(on: loop) { [unowned self] in runPeriodicTasks() }
        timer?.arm(Self.interval)
    }

    func stop() {
        timer = nil
        observers = []
    }

    private func runPeriodicTasks() {
        node.notifyAgentsOfOldKeys()
        node.closedTransports.removeExpired(now: loop.now)
        node.loops.post { $0.upstreams.sampleByteRates() }
        if loop.now >= nextTokenRecord {
            nextTokenRecord = loop.now + Self.tokenInterval
            recordTokensInUse()
        }
        builder.run(
            { [node] in Self.expireOfflineEndpoints(on: node) }, then: { [weak self] in self?.dropCounters(of: $0) })
    }

    private func recordTokensInUse() {
        node.loops.post { $0.recordTokensOfOpenClients() }
        TunnelScan.start(from: node.loops, to: loop) { [tenants = node.tenants] tunnels in
            for tunnel in tunnels where !tunnel.isDenied { tenants.recordToken(of: tunnel.agent) }
        } completion: { _ in
        }
    }

    /// Forgets the endpoints that have been offline for a long time. Returns those whose metrics must be dropped.
    private static func expireOfflineEndpoints(on node: ServerNode) -> Set<String> {
        let directory = node.directory.snapshot
        // The slack makes a pass over all owners rare.
        node.agents.owners.prune(toCount: directory.endpointCount * 9 / 8) {
            directory.contains($0) || node.directory.status(of: $0) != nil
        }
        return node.endpointNames.makeRoom(keeping: node.cluster.isServed)
    }

    private func dropCounters(of endpoints: Set<String>) {
        node.loops.post { $0.metrics.endpoints?.forget(endpoints) }
        for observer in observers { observer(endpoints) }

        LoopQuery.start(from: node.loops, to: loop) {
            // Endpoints beyond `metrics.endpoints` are counted together under the key "".
            $0.metrics.endpoints?.parts[""].map { $0.requests.reduce(0, &+) != $0.passedOn.reduce(0, &+) } ?? false
        } completion: { [self] in
            if $0.contains(true) { logEndpointLimitOnce() }
        }
        timer?.arm(Self.interval)
    }

    private func logEndpointLimitOnce() {
        let limit = node.configuration.metrics.endpoints
        guard limit > 0, !hasReportedLimit else { return }
        hasReportedLimit = true
        node.log.warnLimitReached(
            "metrics.endpoints", value: limit, effect: "requests to further endpoints count as other")
    }
}
