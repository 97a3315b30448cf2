// SPDX-License-Identifier: MIT
// Adds the bytes of a server's TCP connections and UDP clients to their counters. Loop-confined.

import PikoClient
import PikoCore
import PikoEngine
import PikoProxy

/// The meter of a TCP connection, or of the UDP clients of a channel.
final class ConnectionMeter {
    private let tenant: TenantCounters?
    private let endpoint: EndpointCounters?
    private var meter = UsageMeter()

    init(endpoint: EndpointCounters?, tenant: TenantCounters?) {
        self.endpoint = endpoint
        self.tenant = tenant
    }

    /// - Parameter isResumed: the connection was counted for its tenant when it began.
    func connectionDidOpen(isResumed: Bool = false) {
        endpoint?.open += 1
        if isResumed { tenant?.incrementOpen() } else { tenant?.recordConnectionStart() }
    }

    func connectionDidClose() {
        endpoint?.open -= 1
        tenant?.decrementOpen()
    }

    func updateTotals(received: UInt64, sent: UInt64) {
        meter.updateTotals(received: received, sent: sent, endpoint: endpoint, tenant: tenant)
    }
}

extension ServerLoop {
    /// Returns the counters of this loop, after adding the bytes that open connections have transferred so far.
    func takeMetricsSnapshot() -> ProxySnapshot {
        proxy.addTransferredBytes()
        for open in relays.values {
            let bytes = open.relay.bytes
            open.meter?.updateTotals(received: bytes.sent, sent: bytes.received)
        }
        for tunnel in tunnels.values { tunnel.channel?.updateByteCounters() }

        var snapshot = metrics.snapshot
        snapshot.tenants = usage.snapshot
        for tunnel in tunnels.values where tunnel.meter.isInUse {
            guard let tenant = tunnel.usage, let session = tunnel.session else { continue }
            snapshot.tenants[tenant.id]?.recordRoundTrip(nanoseconds: session.roundTrip)
        }
        return snapshot
    }

    func countTenantError(of client: ClientConnection) {
        guard !client.isForwarded else { return }
        let ofTunnel = client.request.record.tunnel.flatMap { tunnels[$0.session]?.usage }
        let counters = ofTunnel ?? node.tenants.tenant(owning: client.endpoint).flatMap(usage.counters(of:))
        counters?.errors &+= 1
    }
}
