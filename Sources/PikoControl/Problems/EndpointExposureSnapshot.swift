// SPDX-License-Identifier: MIT
// Finds the public TCP and UDP endpoints of the cluster, for the lists of endpoints and of problems.

import PikoCluster
import PikoCore
import PikoEngine
import PikoRuntime

/// A snapshot of the rules and of what agents offer. Any thread.
package struct EndpointExposureSnapshot: Sendable {
    private let exposure: PublicExposureClassifier
    private let nodes: [ClusterNode]

    init(_ node: ServerNode) {
        exposure = node.exposure
        nodes = node.cluster.nodes.filter { $0.status == .active }
    }

    package func contains(_ endpoint: String) -> Bool {
        exposure.exposureReason(of: endpoint, offers: offers(of: endpoint)) != nil
    }

    package func access(to endpoint: String) -> EndpointAccessSummary {
        exposure.accessSummary(to: endpoint, offers: offers(of: endpoint))
    }

    /// Agents announce every protocol except HTTP, so no announcement means HTTP. The registry has a new tunnel before
    /// gossip does.
    func protocols(of endpoint: String, in registry: TunnelRegistry) -> [ServiceProtocol] {
        let announced = (offers(of: endpoint) + registry.marks(of: endpoint).compactMap(\.offer)).map(\.service)
        return announced.isEmpty ? [.http] : announced
    }

    private func offers(of endpoint: String) -> [ServiceAdvertisement] { nodes.flatMap { $0.offers(of: endpoint) } }

    func markingPublicRows(_ rows: [TunnelStatusRow]) -> [TunnelStatusRow] {
        rows.map { row in
            var row = row
            row.isPublic = contains(row.endpoint)
            return row
        }
    }

    /// The endpoints that are public although no setting asks for that, sorted.
    fileprivate var unprotected: [String] {
        guard exposure.isUnprotected else { return [] }
        let offers = nodes.flatMap { Array($0.offers) }
        return Set(offers.filter { exposure.exposureReason(of: $0.key, offers: $0.value) == .unprotected }.map(\.key))
            .sorted()
    }
}

/// Keeps the report about unprotected endpoints up to date. Control loop only.
final class PublicEndpointReporter {
    private static let interval: TimeAmount = .seconds(2)

    private let builder: BackgroundJobQueue
    private var nextScan: Deadline = .distantPast

    init(on loop: EventLoop) { builder = BackgroundJobQueue(on: loop) }

    func updateReportIfDue(_ node: ServerNode) {
        guard node.exposure.isUnprotected else { return node.reports.remove(.publicEndpoints, key: "") }
        let start = Deadline.now
        guard start >= nextScan else { return }

        nextScan = .distantFuture
        builder.run {
            EndpointExposureSnapshot(node).unprotected
        } then: { [self] names in
            // Wait 100 times as long as the scan took, so that scans use about 1% of a core even with many endpoints.
            nextScan = start + max(Self.interval, min((Deadline.now - start) * 100, .seconds(10)))
            guard !names.isEmpty else { return node.reports.remove(.publicEndpoints, key: "") }
            node.reports.add(
                .publicEndpoints, subject: "", detail: ServerConfiguration.abbreviatedList(of: names), for: .max)
        }
    }
}
