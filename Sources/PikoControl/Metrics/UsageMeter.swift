// SPDX-License-Identifier: MIT
// Adds the bytes of requests and connections to the counters of their endpoint and tenant: when they end, and before
// each scrape. So copying bytes costs nothing more. Loop-confined.

import PikoClient

/// How much of a request or a connection the counters have got.
struct UsageMeter: Sendable {
    private var received: UInt64 = 0
    private var sent: UInt64 = 0

    /// Takes the totals so far. A counter never decreases, because Prometheus would take that for a restart.
    mutating func advance(received: UInt64, sent: UInt64, endpoint: EndpointCounters?, tenant: TenantCounters?) {
        let (moreReceived, moreSent) = (max(received, self.received) - self.received, max(sent, self.sent) - self.sent)
        self.received &+= moreReceived
        self.sent &+= moreSent
        if let endpoint {
            endpoint.receivedBytes &+= moreReceived
            endpoint.sentBytes &+= moreSent
        }
        if let tenant {
            tenant.receivedBytes &+= moreReceived
            tenant.sentBytes &+= moreSent
        }
    }
}

/// The meter of a TCP connection, or of the UDP clients of a channel.
final class ConnectionMeter {
    private let tenant: TenantCounters?
    private let endpoint: EndpointCounters?
    private var meter = UsageMeter()

    init(endpoint: EndpointCounters?, tenant: TenantCounters?) { (self.endpoint, self.tenant) = (endpoint, tenant) }

    func begin() {
        endpoint?.open += 1
        tenant?.connectionBegan()
    }

    func end() {
        endpoint?.open -= 1
        tenant?.end()
    }

    func advance(received: UInt64, sent: UInt64) {
        meter.advance(received: received, sent: sent, endpoint: endpoint, tenant: tenant)
    }
}

extension ServerLoop {
    /// The counters of this loop, with the bytes of everything that is open.
    func takeSnapshot() -> ProxySnapshot {
        proxy.forEachConnection { if $0.state == .exchange { $0.meterBytes(into: $0.request.counters) } }
        for open in relays.values {
            let bytes = open.relay.bytes
            open.meter?.advance(received: bytes.sent, sent: bytes.received)
        }
        for tunnel in tunnels.values { tunnel.channel?.meterOpenClients() }
        var snapshot = metrics.snapshot
        snapshot.tenants = usage.snapshot
        return snapshot
    }
}
