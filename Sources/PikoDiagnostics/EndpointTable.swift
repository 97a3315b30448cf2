// SPDX-License-Identifier: MIT
// The dashboard's table of endpoints, from a snapshot of the cluster. Plain values, any thread.

import PikoCluster
import PikoControl
import PikoCore
import PikoProxy

struct EndpointTable: Sendable {
    /// The active nodes.
    let nodes: [ClusterNode]
    /// Since when endpoints have no agent.
    let offline: [String: WallTime]
    let failing: Set<String>
    let traffic: [String: Traffic]
    let hour: LastHour

    private func tunnels(of name: String) -> Int { nodes.reduce(0) { $0 + ($1.endpoints[name] ?? 0) } }

    private func offlineSince(_ name: String) -> WallTime? {
        offline[name].flatMap { tunnels(of: name) == 0 ? $0 : nil }
    }

    /// Offline and failing endpoints come first. All nodes agree on them, because they know the same facts. `after` is
    /// the name of an endpoint.
    func select(_ query: ListQuery, defaultLimit: Int) -> (names: [String], total: Int) {
        func cursor(_ name: String) -> String {
            (failing.contains(name) || offlineSince(name) != nil ? "0" : "1") + name
        }
        var query = query
        query.after = query.after.map(cursor)
        query.limit = query.limit ?? defaultLimit
        let names = Set(nodes.flatMap(\.endpoints.keys)).union(offline.keys)
        let page = query.page(of: Array(names).filter { query.matches([$0]) }, cursor: cursor)
        return (page.rows, page.total)
    }

    func rows(_ names: [String], _ loops: [[String: EndpointLoad]]) -> JSONValue {
        .list(names.map { name in row(name, loops.compactMap { $0[name] }) })
    }

    private func row(_ name: String, _ parts: [EndpointLoad]) -> JSONValue {
        var fields: [(String, JSONValue)] = [
            ("endpoint_id", .text(name)), ("tunnels", .number(UInt64(tunnels(of: name)))),
        ]
        fields += (traffic[name] ?? Traffic()).fields
        fields.append(("gone_since", offlineSince(name).map { .number($0.wholeUnixSeconds) } ?? .null))
        fields.append(("hour", hour.json(of: name)))
        fields.append(("protocols", .list(Set(parts.flatMap(\.protocols)).sorted().map { .text($0) })))
        return .object(fields + parts.reduce(into: TunnelLoad()) { $0.add($1.load) }.fields)
    }
}
