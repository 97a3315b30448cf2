// SPDX-License-Identifier: MIT
// Adds the bytes of requests and connections to the counters of their endpoint and tenant: when they end, and before
// each scrape. So copying bytes costs nothing more. Loop-confined.

/// How much of a request or a connection the counters have got.
package struct UsageMeter: Sendable {

    package init() {}
    private var received: UInt64 = 0
    private var sent: UInt64 = 0

    /// Takes the totals so far. A counter never decreases, because Prometheus would take that for a restart.
    package mutating func advance(received: UInt64, sent: UInt64, endpoint: EndpointCounters?, tenant: TenantCounters?)
    {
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
