// SPDX-License-Identifier: MIT
// Visits all tunnels or relays of a node in batches, so that requests are served in between.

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
        scan(loops, to: loop, completion: completion) {
            sessionIDs(endpoints: endpoints, tenants: tenants, on: $0)
        } visit: { ids, server in
            visit(ids.compactMap { server.tunnels[$0] })
        }
    }

    /// The same for any table of a loop. Its entries may be gone when `visit` gets their `keys`.
    static func scan<Key: Sendable, Part: Sendable>(
        _ loops: LoopGroup<ServerLoop>, to loop: EventLoop, completion: @escaping ([Part]) -> Void,
        keys: @escaping @Sendable (ServerLoop) -> [Key],
        visit: @escaping @Sendable (ArraySlice<Key>, ServerLoop) -> Part
    ) {
        LoopQuery<[Part]>.collect(from: loops, to: loop) { (server: ServerLoop, reply) in
            visitNextBatch(keys(server)[...], on: server, after: [], visit: visit, reply: reply)
        } completion: {
            completion($0.flatMap { $0 })
        }
    }

    private static func sessionIDs(endpoints: Set<String>?, tenants: Set<String>?, on server: ServerLoop) -> [UInt64] {
        if let endpoints { return endpoints.flatMap { server.tunnels(of: $0).map(\.id.session) } }
        if let tenants { return tenants.flatMap { server.tenantTunnels[$0] ?? [] } }
        return Array(server.tunnels.keys)
    }

    private static func visitNextBatch<Key: Sendable, Part: Sendable>(
        _ ids: ArraySlice<Key>, on server: ServerLoop, after earlier: [Part],
        visit: @escaping @Sendable (ArraySlice<Key>, ServerLoop) -> Part, reply: @escaping @Sendable ([Part]) -> Void
    ) {
        let parts = earlier + [visit(ids.prefix(batchSize), server)]
        let rest = ids.dropFirst(batchSize)
        guard !rest.isEmpty else { return reply(parts) }
        server.node.loops.members[server.index].post { (server: ServerLoop) in
            visitNextBatch(rest, on: server, after: parts, visit: visit, reply: reply)
        }
    }
}
