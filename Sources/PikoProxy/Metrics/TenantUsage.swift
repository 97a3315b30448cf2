// SPDX-License-Identifier: MIT
// What each tenant uses, for its bill and its limit of connections. Only the node with the tunnel counts. The counters
// last as long as the process, so that Prometheus gets their final values.

import PikoCore
import PikoRuntime
import Synchronization

/// The open requests and connections of each tenant, on all loops. Any thread.
package final class TenantOpenCounts: Sendable {
    final class OpenCount: Sendable { let open = Atomic(0) }

    package init() {}

    private let loads = Mutex<[String: OpenCount]>([:])

    func openCount(of tenant: String) -> OpenCount {
        loads.withLock { loads in
            let load = loads[tenant] ?? OpenCount()
            loads[tenant] = load
            return load
        }
    }
}

/// The counters of one tenant on one loop. Used on that loop only.
package final class TenantCounters {
    package let id: String
    package var tunnels = 0
    /// Counted by the client's node, because a failed request may have reached no tunnel.
    package var errors: UInt64 = 0
    var requests: UInt64 = 0
    var receivedBytes: UInt64 = 0
    var sentBytes: UInt64 = 0
    private var connections: UInt64 = 0
    private var open = 0
    /// Maximum number of open requests and connections; 0 for no limit.
    fileprivate var limit = 0
    private let load: TenantOpenCounts.OpenCount

    fileprivate init(_ id: String, load: TenantOpenCounts.OpenCount) {
        self.id = id
        self.load = load
    }

    package var isFull: Bool { limit > 0 && load.open.load(ordering: .relaxed) >= limit }

    /// Counts a request or a connection as open until `decrementOpen`.
    package func incrementOpen() {
        open += 1
        load.open.add(1, ordering: .relaxed)
    }

    package func recordConnectionStart() {
        connections &+= 1
        incrementOpen()
    }

    package func decrementOpen() {
        open -= 1
        load.open.subtract(1, ordering: .relaxed)
    }

    fileprivate var snapshot: TenantSnapshot {
        TenantSnapshot(
            tunnels: tunnels, open: open, requests: requests, connections: connections, receivedBytes: receivedBytes,
            sentBytes: sentBytes, errors: errors)
    }
}

/// The counters of all tenants on one loop.
package final class TenantUsage {
    private let loads: TenantOpenCounts
    private let limits: (_ tenant: String) -> TenantLimits
    private var counters: [String: TenantCounters] = [:]

    package init(_ loads: TenantOpenCounts, limits: @escaping (_ tenant: String) -> TenantLimits) {
        self.loads = loads
        self.limits = limits
    }

    /// Returns the tenant's counters, and creates them for its first tunnel. nil for agents without a tenant.
    package func counters(of tenant: String) -> TenantCounters? {
        guard !tenant.isEmpty else { return nil }
        let own = counters[tenant] ?? TenantCounters(tenant, load: loads.openCount(of: tenant))
        counters[tenant] = own
        own.limit = limits(tenant).connections
        return own
    }

    package func updateLimits() { for own in counters.values { own.limit = limits(own.id).connections } }

    package var snapshot: [String: TenantSnapshot] { counters.mapValues(\.snapshot) }
}

/// The counters of one tenant, or the sum of several loops. Any thread.
package struct TenantSnapshot: Equatable, Sendable {
    var tunnels = 0
    var open = 0
    var requests: UInt64 = 0
    var connections: UInt64 = 0
    var receivedBytes: UInt64 = 0
    var sentBytes: UInt64 = 0
    var errors: UInt64 = 0
    /// That of the slowest tunnel in use, in nanoseconds; 0 if none is in use.
    var roundTrip: UInt64 = 0

    package mutating func recordRoundTrip(nanoseconds: UInt64) { roundTrip = max(roundTrip, nanoseconds) }

    mutating func add(_ more: TenantSnapshot) {
        tunnels += more.tunnels
        open += more.open
        requests &+= more.requests
        connections &+= more.connections
        receivedBytes &+= more.receivedBytes
        sentBytes &+= more.sentBytes
        errors &+= more.errors
        recordRoundTrip(nanoseconds: more.roundTrip)
    }
}

extension PrometheusText {
    package mutating func add(tenants: [String: TenantSnapshot]) {
        let all = tenants.sorted { $0.key < $1.key }.map { (labels: [("tenant", $0.key)], snapshot: $0.value) }

        begin("piko_tenant_received_bytes_total", .counter, "Bytes from clients to the tunnels of a tenant.")
        for (labels, snapshot) in all { sample(labels, snapshot.receivedBytes) }
        begin("piko_tenant_sent_bytes_total", .counter, "Bytes from the tunnels of a tenant to clients.")
        for (labels, snapshot) in all { sample(labels, snapshot.sentBytes) }
        begin("piko_tenant_requests_total", .counter, "HTTP requests that an agent of a tenant has answered.")
        for (labels, snapshot) in all { sample(labels, snapshot.requests) }
        begin("piko_tenant_connections_total", .counter, "TCP connections and UDP sessions to a tenant's endpoints.")
        for (labels, snapshot) in all { sample(labels, snapshot.connections) }
        begin("piko_tenant_errors_total", .counter, "Requests and connections to a tenant that got a 5xx status.")
        for (labels, snapshot) in all { sample(labels, snapshot.errors) }

        begin("piko_tenant_open", .gauge, "Open requests and connections in the tunnels of a tenant.")
        for (labels, snapshot) in all { sample(labels, snapshot.open) }
        begin("piko_tenant_tunnels", .gauge, "Tunnels of a tenant to this node.")
        for (labels, snapshot) in all { sample(labels, snapshot.tunnels) }
        begin("piko_tenant_round_trip_seconds", .gauge, "Round-trip time of a tenant's slowest tunnel in use.")
        for (labels, snapshot) in all where snapshot.roundTrip > 0 {
            sample(labels, seconds: Double(snapshot.roundTrip) / 1e9)
        }
    }
}
