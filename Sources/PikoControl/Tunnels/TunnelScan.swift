// SPDX-License-Identifier: MIT
// Visits all tunnels of a node in batches, so that requests are served in between.

import PikoCore
import PikoEngine
import PikoRuntime

enum TunnelScan {
    private static let batchSize = 200

    /// Calls `visit` on each worker loop, once for each batch. `completion` runs on `loop` with the results.
    /// It skips the tunnels of other `endpoints`, or else those of other `tenants`.
    static func start<Part: Sendable>(
        from loops: LoopGroup<ServerLoop>, to loop: EventLoop, endpoints: Set<String>? = nil,
        tenants: Set<String>? = nil, visit: @escaping @Sendable ([ServerTunnel]) -> Part,
        completion: @escaping ([Part]) -> Void
    ) {
        LoopQuery<[Part]>.collect(from: loops, to: loop) { (server: ServerLoop, reply) in
            let ids = sessionIDs(endpoints: endpoints, tenants: tenants, on: server)
            visitNextBatch(ids[...], on: server, after: [], visit: visit, reply: reply)
        } completion: {
            completion($0.flatMap { $0 })
        }
    }

    private static func sessionIDs(endpoints: Set<String>?, tenants: Set<String>?, on server: ServerLoop) -> [UInt64] {
        if let endpoints { return endpoints.flatMap { server.tunnels(of: $0).map(\.id.session) } }
        if let tenants { return tenants.flatMap { server.tenantTunnels[$0] ?? [] } }
        return Array(server.tunnels.keys)
    }

    private static func visitNextBatch<Part: Sendable>(
        _ ids: ArraySlice<UInt64>, on server: ServerLoop, after earlier: [Part],
        visit: @escaping @Sendable ([ServerTunnel]) -> Part, reply: @escaping @Sendable ([Part]) -> Void
    ) {
        let parts = earlier + [visit(ids.prefix(batchSize).compactMap { server.tunnels[$0] })]
        let rest = ids.dropFirst(batchSize)
        guard !rest.isEmpty else { return reply(parts) }
        server.node.loops.members[server.index].post { (server: ServerLoop) in
            visitNextBatch(rest, on: server, after: parts, visit: visit, reply: reply)
        }
    }
}
