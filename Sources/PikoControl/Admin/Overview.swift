// SPDX-License-Identifier: MIT
// What the dashboard shows: the endpoints of the cluster, and of this node the traffic of the last minute, the
// certificates and the newest warnings. The page asks every node and adds the traffic up. Lives on the control loop.

import PikoCluster
import PikoCore
import PikoEngine
import PikoProxy
import PikoRuntime
import PikoTokens

/// Answers `/status/overview`.
final class Overview {
    private let node: ServerNode
    private let loop: EventLoop
    private var timer: Timer?
    private var lastMinute = LastMinute()
    private var hour = LastHour()
    private let startedAt = Deadline.now
    private let builder: PageBuilder
    /// Whether the log has reported that `metrics.endpoints` is reached.
    private var hasReportedLimit = false
    /// The number of endpoints in an answer without `limit`.
    private static let defaultRows = 50
    /// Maximum number of host names whose certificates are in an answer.
    private static let mostHosts = 20

    init(node: ServerNode, builder: PageBuilder, loop: EventLoop) {
        self.node = node
        self.builder = builder
        self.loop = loop
        timer = Timer(on: loop) { [unowned self] in look() }
        timer?.arm(LastMinute.interval)
    }

    func end() { timer = nil }

    private func look() {
        TunnelScan.start(from: node.loops, to: loop) {
            for tunnel in $0 { tunnel.meter.sample(tunnel.session) }
        } completion: { _ in
        }
        builder.run({ [node] in Self.expire(on: node) }, then: { [weak self] in self?.sample(forgetting: $0) })
    }

    /// Forgets what has been offline for long. Returns the endpoints that lose their counters.
    private static func expire(on node: ServerNode) -> Set<String> {
        node.agents.expireLost(now: WallTime.now)
        node.agents.offline.expire(now: WallTime.now)
        return node.endpointNames.makeRoom(keeping: node.cluster.isServed)
    }

    private func sample(forgetting former: Set<String>) {
        node.loops.post { $0.metrics.endpoints?.forget(former) }
        if !former.isEmpty {
            lastMinute.forget(former)
            hour.forget(former)
        }
        counters { [self] in
            lastMinute.add($0)
            hour.look(at: $0, now: loop.now)
            if $0[""]?.requests ?? 0 > 0 { reportLimit() }
        }
        timer?.arm(LastMinute.interval)
    }

    private func reportLimit() {
        let limit = node.configuration.metrics.endpoints
        guard limit > 0, !hasReportedLimit else { return }
        hasReportedLimit = true
        node.log.limitReached("metrics.endpoints", value: limit, effect: "requests to further endpoints count as other")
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

    /// Calls `answer` in a later loop turn.
    func respond(_ query: ListQuery, _ answer: @escaping (HTTPResponse) -> Void) {
        counters { [self] counters in
            let traffic = lastMinute.traffic(until: counters)
            let facts = facts(traffic) + [("total", total(counters)), ("hour", hour.json(of: nil))]
            let worst = Self.worst(traffic.filter { node.cluster.isServed($0.key) || node.agents.wasServed($0.key) })
            let table = EndpointTable(
                nodes: node.cluster.nodes.filter { $0.status == .active }, offline: node.agents.lost,
                failing: Set(node.problems.failingEndpoints), traffic: traffic, hour: hour)
            builder.run({ table.select(query, defaultLimit: Self.defaultRows) }) { [self] page in
                let failing = worst.map(\.key)
                services(of: page.names + failing) { [builder] services in
                    builder.run(
                        {
                            let lists: [(String, JSONValue)] = [
                                ("found", .number(UInt64(page.total))),
                                ("endpoints", table.rows(page.names, services)),
                                ("failing", table.rows(failing, services)),
                            ]
                            return .json(.object(facts + lists))
                        }, then: answer)
                }
            }
        }
    }

    /// What the tunnels of this node carry, by loop.
    private func services(of names: [String], _ completion: @escaping ([[String: EndpointLoad]]) -> Void) {
        LoopQuery.start(
            from: node.loops, to: loop,
            ask: { (server: ServerLoop) in
                Dictionary(names.map { ($0, EndpointLoad(server.tunnels(of: $0))) }) { first, _ in first }
            }, completion: completion)
    }

    /// The endpoints with the most errors.
    private static func worst(_ traffic: [String: Traffic]) -> [(key: String, value: Traffic)] {
        Array(traffic.filter { $0.value.errors > 0 }.sorted { $0.value.errors > $1.value.errors }.prefix(10))
    }

    /// What the node has had since its start.
    private func total(_ counters: [String: Traffic]) -> JSONValue {
        let sum = counters.values.reduce(into: Traffic()) { $0 += $1 }
        let seconds = (Deadline.now - startedAt).wholeSeconds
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
            JSONValue.object([("port", .text(port.name)), ("ends", .number(port.end?.wholeUnixSeconds ?? 0))])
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
            ("host", .text(host.name)), ("ends", .number(host.end?.wholeUnixSeconds ?? 0)),
            ("automatic", .flag(host.key.isEmpty)),
        ])
    }
}

extension Traffic {
    var fields: [(String, JSONValue)] {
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
