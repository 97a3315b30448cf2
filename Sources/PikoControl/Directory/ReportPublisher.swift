// SPDX-License-Identifier: MIT
// Advances the directory once a second, and gossips this node's report (see PeerReportReceiver). Control loop only.

import PikoCluster
import PikoCore
import PikoDirectory
import PikoEngine
import PikoRuntime
import PikoTokens

#if canImport(FoundationEssentials)
    import FoundationEssentials
#else
    import Foundation
    import class PikoEngine.Timer
#endif

/// What a feature adds to the node's report.
package struct ReportAttachment {
    /// A JSON object.
    package var json: [UInt8] = []
    /// Fingerprints of secrets, by section. They are encrypted.
    package var secrets: [String: String] = [:]
    /// Whether the report must be sent at once, without waiting for the next interval.
    package var isUrgent = false

    package init() {}
}

/// Lets a feature extend the next report. It must call `completion` on the control loop.
package typealias ReportHook = (DirectoryReport, _ completion: @escaping (ReportAttachment) -> Void) -> Void

final class ReportPublisher {
    private static let interval: TimeAmount = .seconds(1)
    /// An unchanged report is sent again after this time.
    private static let keepaliveInterval: TimeAmount = .seconds(10)
    /// Time between two scans of the stored agents.
    private static let recallInterval: TimeAmount = .seconds(5)
    /// Size limits of the `DirectoryReport`.
    private static let maxBytes = 14_000
    private static let maxElements = 100

    private let node: ServerNode
    private let gossip: LoopBound<GossipShell>
    private let loop: EventLoop
    private var timer: Timer?
    private var sent: (header: ReportHeader, report: DirectoryReport, at: Deadline)?
    private var sealed: (secrets: SecretFingerprints, key: GossipSecret, text: String?)?
    private var nextRecall = Deadline.distantPast
    /// The offline endpoints whose agent is revoked. This node tracks them itself, because peers may not know all names
    /// under which the agent can be revoked.
    private var revoked: Set<String> = []
    var hook: ReportHook?

    init(_ node: ServerNode, gossip: LoopBound<GossipShell>, on loop: EventLoop) {
        self.node = node
        self.gossip = gossip
        self.loop = loop
        timer = Timer(on: loop) { [unowned self] in tick() }
        timer?.arm(Self.interval)
    }

    func stop() {
        timer = nil
        hook = nil
    }

    private func tick() {
        timer?.arm(Self.interval)
        node.directory.handle(.tick)
        restoreRequestedOfflineEndpoints()
        syncRevokedEndpoints()

        var limit = Self.maxElements
        var report = node.directory.snapshot.makeGossipReport(now: WallTime.now).withListsTruncated(to: limit)
        while limit > 1, encode(report).count > Self.maxBytes {
            limit = limit * 2 / 3
            report = report.withListsTruncated(to: limit)
        }

        guard let hook else { return publish(report, with: ReportAttachment()) }
        hook(report) { [weak self, report] in self?.publish(report, with: $0) }
    }

    private func syncRevokedEndpoints() {
        let removed = node.directory.snapshot.outages.filter { _, departure in
            guard departure.cause != .withdrawn, let tenant = departure.agent?.tenant else { return false }
            return node.tenants.wasRemoved(tenant, after: departure.time)
        }
        node.directory.handle(.tenantsRemoved(endpoints: Array(removed.keys)))

        let outages = node.directory.snapshot.outages.filter { _, departure in
            guard departure.cause != .withdrawn, let agent = departure.agent else { return false }
            return node.revocations.isRevokedOrTenantRemoved(agent.revocableNames + agent.label.names)
        }
        let changed = outages.filter { $0.value.cause != .revoked }
        node.directory.handle(.agentsRevoked(endpoints: Array(changed.keys)))
        node.directory.handle(.agentsRestored(endpoints: Array(revoked.subtracting(outages.keys))))
        revoked = Set(outages.keys)
    }

    /// The directory forgets an outage after an hour or a restart. If clients request such an endpoint, and the shared
    /// table has a row for it, it is listed as offline again.
    private func restoreRequestedOfflineEndpoints() {
        guard loop.now >= nextRecall else { return }
        nextRecall = loop.now + Self.recallInterval
        let misses = node.directory.takeRequestedUnknownEndpoints()
        guard !misses.isEmpty else { return }

        for row in node.storedAgents.rows(ofEndpoints: { misses.contains($0) })
        where !node.tenants.isOfRemovedTenant(row) {
            let agent = row.fleetPart
            guard !node.revocations.isRevokedOrTenantRemoved(agent.label.names + [PrincipalName(row.key ?? agent.name)])
            else {
                continue
            }
            node.directory.handle(.recalled(endpoint: row.endpoint, lastSeen: agent.since))
        }
    }

    private func publish(_ report: DirectoryReport, with attachment: ReportAttachment) {
        let header = makeHeader(secrets: attachment.secrets)
        if var last = sent, !attachment.isUrgent, loop.now < last.at + Self.keepaliveInterval {
            let wasClockSet = header.time.distance(to: last.header.time + (loop.now - last.at)) > .seconds(1)
            last.header.time = header.time
            if !wasClockSet, last.header == header, last.report == report { return }
        }

        sent = (header, report, loop.now)

        var names: Set<String> = []
        var fields: [(String, JSONValue)] = []
        for json in [encode(header), encode(report), attachment.json] {
            guard case .object(let more)? = JSONValue(parsing: json) else { continue }
            fields += more.filter { names.insert($0.0).inserted }
        }

        let parts = GossipFragments.split(JSONValue.object(fields).text, stamp: header.time.unixMilliseconds)
        gossip.post { $0.tell(parts) }
    }

    private func makeHeader(secrets sections: [String: String]) -> ReportHeader {
        let keys = node.tokens.signing.fingerprints
        var header = ReportHeader(id: node.id, time: WallTime.now, keyLayout: keys.layout)
        header.hasNewKeys = node.tokens.signing.age < PeerConsistencyCheck.probation ? true : nil
        guard let key = node.configuration.cluster.gossip.keys.first else { return header }

        // Reuse the last ciphertext. Each encryption gives a different one, which would look like a changed report.
        let secrets = SecretFingerprints(sections: sections, agentKeys: keys)
        if sealed?.secrets != secrets || sealed?.key != key { sealed = (secrets, key, secrets.sealed(with: key)) }
        header.sealed = sealed?.text
        return header
    }

    private func encode(_ value: some Encodable) -> [UInt8] {
        do {
            return Array(try JSONEncoder().encode(value))
        } catch {
            node.log.peer(.warn, "cannot encode the report for peers") { $0.add("error", "\(error)") }
            return []
        }
    }
}
