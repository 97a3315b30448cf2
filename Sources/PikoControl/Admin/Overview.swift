// SPDX-License-Identifier: MIT
// What the dashboard shows: the endpoints of the cluster, and of this node the traffic of the last minute, the
// certificates and the newest warnings. The page asks every node and adds the traffic up. Lives on the control loop.

import PikoCore
import PikoEngine

/// Answers `/status/overview`.
final class Overview {
    private let node: ServerNode
    private let loop: EventLoop
    private var timer: Timer?
    private var lastMinute = LastMinute()
    /// Since when endpoints have no agent.
    private(set) var gone: [String: Double] = [:]
    private var hour = LastHour()
    private let startedAt = EventLoop.nanoseconds
    /// Maximum number of endpoints in an answer.
    private static let mostRows = 200
    /// Maximum number of host names whose certificates are in an answer.
    private static let mostHosts = 20

    init(node: ServerNode, loop: EventLoop) {
        self.node = node
        self.loop = loop
        timer = Timer(on: loop) { [unowned self] in look() }
        timer?.arm(LastMinute.interval)
    }

    func end() { timer = nil }

    /// The endpoints of all active nodes with the number of their tunnels.
    private var listeners: [String: Int] {
        node.cluster.nodes.filter { $0.status == .active }.reduce(into: [:]) {
            $0.merge($1.endpoints, uniquingKeysWith: +)
        }
    }

    private func look() {
        let served = Set(listeners.keys)
        gone = node.agents.lost(besides: served, now: TokenClock.now)
        let former = node.endpointNames.makeRoom(keeping: served)
        if !former.isEmpty {
            node.loops.post { $0.metrics.endpoints?.forget(former) }
            lastMinute.forget(former)
            hour.forget(former)
        }
        counters { [self] in
            lastMinute.add($0)
            hour.look(at: $0, now: loop.now)
        }
        timer?.arm(LastMinute.interval)
    }

    /// Adds up the counters of all loops.
    private func counters(_ completion: @escaping ([String: Traffic]) -> Void) {
        LoopQuery.start(from: node.loops, to: loop) {
            ($0.metrics.endpoints?.parts ?? [:]).mapValues(Traffic.init)
        } completion: { parts in
            completion(parts.reduce(into: [:]) { sum, part in sum.merge(part) { $0.adding($1) } })
        }
    }

    // MARK: The answer

    /// Calls `answer` in a later loop turn. The parameters `search`, `after` and `limit` select the endpoints.
    func respond(to request: AdminRequest, _ answer: @escaping (AdminAnswer) -> Void) {
        counters { [self] counters in
            let listeners = listeners
            gone = node.agents.lost(besides: Set(listeners.keys), now: TokenClock.now)
            let traffic = lastMinute.traffic(until: counters)
            let names = Set(listeners.keys).union(gone.keys)
            let search = request.query["search"]?.lowercased() ?? ""
            let limit = min(request.query["limit"].flatMap { Int($0) } ?? 50, Self.mostRows)
            let found = search.isEmpty ? Array(names) : names.filter { $0.lowercased().contains(search) }
            // Those without an agent or with errors come first. All nodes agree on them, because they know the same
            // facts.
            let troubled = Set(gone.keys).union(node.problems.failingEndpoints)
            let place = { (name: String) in (troubled.contains(name) ? 0 : 1, name) }
            let last = request.query["after"] ?? ""
            let after = last.isEmpty ? (0, "") : place(last)
            let rows = found.map(place).filter { $0 > after }.sorted(by: <).prefix(max(limit, 0)).map { _, name in
                row(name, tunnels: listeners[name] ?? 0, traffic[name] ?? Traffic())
            }
            // Strangers ask for names that nobody has ever served. Those are no news.
            let failing = Self.worst(traffic.filter { names.contains($0.key) }).map {
                row($0.key, tunnels: listeners[$0.key] ?? 0, $0.value)
            }
            var fields = facts(traffic)
            fields.append(("total", total(counters)))
            fields.append(("hour", hour.json(of: nil)))
            fields.append(("found", .number(UInt64(found.count))))
            fields.append(("endpoints", .list(rows)))
            fields.append(("failing", .list(failing)))
            answer(.json(.object(fields)))
        }
    }

    private func row(_ name: String, tunnels: Int, _ traffic: Traffic) -> JSONValue {
        var fields: [(String, JSONValue)] = [("endpoint_id", .text(name)), ("tunnels", .number(UInt64(tunnels)))]
        fields += traffic.fields
        fields.append(("gone_since", gone[name].map { .number(UInt64($0)) } ?? .null))
        fields.append(("hour", hour.json(of: name)))
        return .object(fields)
    }

    /// The endpoints with the most errors.
    private static func worst(_ traffic: [String: Traffic]) -> [(key: String, value: Traffic)] {
        Array(traffic.filter { $0.value.errors > 0 }.sorted { $0.value.errors > $1.value.errors }.prefix(10))
    }

    /// What the node has had since its start.
    private func total(_ counters: [String: Traffic]) -> JSONValue {
        let sum = counters.values.reduce(into: Traffic()) { $0 += $1 }
        let seconds = (EventLoop.nanoseconds &- startedAt) / 1_000_000_000
        return .object([
            ("seconds", .number(seconds)), ("requests", .number(sum.requests)), ("errors", .number(sum.errors)),
        ])
    }

    private func facts(_ traffic: [String: Traffic]) -> [(String, JSONValue)] {
        let clients = node.places.count
        var fields: [(String, JSONValue)] = [
            ("id", .text(node.id)), ("version", .text(PikoVersion.text)),
            ("tunnels", .number(UInt64(node.registry.tunnelCount))), ("clients", .number(UInt64(max(clients, 0)))),
        ]
        fields += traffic.values.reduce(into: Traffic()) { $0 += $1 }.fields
        fields.append(("late_errors", .number(traffic[""]?.errors ?? 0)))
        let certificates = node.certificateStates.filter { $0.end != nil }
        let ports = certificates.filter(\.isOfPort).map { port in
            JSONValue.object([("port", .text(port.name)), ("ends", .number(port.end ?? 0))])
        }
        let hosts = certificates.filter { !$0.isOfPort }
        fields.append(("certificates", .list(ports)))
        fields.append(("host_certificates", .number(UInt64(hosts.count))))
        fields.append(("next_host_certificates", .list(hosts.prefix(Self.mostHosts).map(Self.row))))
        fields.append(("warnings", .list(node.log.recentWarnings.map { .literal($0) })))
        // Changes when the list of those who are locked out does; null: this port takes no orders.
        let orders = node.tokens.admin.takesOrders ? node.revocations.version : nil
        fields.append(("orders", orders.map { .number($0) } ?? .null))
        return fields
    }

    private static func row(_ host: CertificateState) -> JSONValue {
        .object([
            ("host", .text(host.name)), ("ends", .number(host.end ?? 0)), ("automatic", .flag(host.key.isEmpty)),
        ])
    }
}

extension Traffic {
    fileprivate var fields: [(String, JSONValue)] {
        let median = medianMilliseconds.map { ($0 * 10).rounded() / 10 }
        return [
            ("requests", .number(requests)), ("errors", .number(errors)),
            ("median_ms", median.map { .decimal($0) } ?? .null),
        ]
    }

    fileprivate func adding(_ other: Traffic) -> Traffic {
        var sum = self
        sum += other
        return sum
    }
}
