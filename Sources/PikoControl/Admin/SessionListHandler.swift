// SPDX-License-Identifier: MIT
// `/status/sessions`: one row for each open TCP session. Control loop only.

import PikoCluster
import PikoCore
import PikoDirectory
import PikoEngine
import PikoRuntime

/// Only the node with the agent's tunnel lists a transport, so a session that crosses two nodes has one row. Around a
/// resumption, however, several nodes can know a transport of the same session, and the one with the highest attempt
/// counts. So a node's share has all such transports, and only one page of the others.
struct SessionListHandler {
    let node: ServerNode
    let forwards: AdminForwards
    let builder: BackgroundJobQueue
    let loop: EventLoop

    var routes: [AdminRoute] {
        [
            AdminRoute([.get, .head], ["status", "sessions"], needs: .read) {
                try listSessions(for: $0, peers: node.otherNodes, completion: $1)
            },
            AdminRoute([.get, .head], ["status", "upstream", "sessions"], needs: .read) {
                try listSessions(for: $0, peers: [], completion: $1)
            },
            AdminRoute([.get, .head], ["status", "upstream", "sessions", "share"], needs: .read) {
                try respondWithShare(to: $0, completion: $1)
            },
        ]
    }

    /// Lists the sessions of this node and of `peers`.
    private func listSessions(
        for request: AdminRequest, peers: [ClusterNode], completion: @escaping (HTTPResponse) -> Void
    ) throws {
        let list = try ListQuery(request.query)
        var fields: QueryFields = [:]
        fields.copy(["endpoint_id", "tenant_id", "agent_id", "search", "after", "limit"], from: request.query)

        forwards.ask(peers, for: request) { _ in
            fields.appended(to: "/status/upstream/sessions/share")
        } completion: { replies in
            makeShare(of: list, for: request, completion: completion) {
                Self.merge($0, with: replies, list: list, for: request)
            }
        }
    }

    private func respondWithShare(to request: AdminRequest, completion: @escaping (HTTPResponse) -> Void) throws {
        makeShare(of: try ListQuery(request.query), for: request, completion: completion) { share in
            .paginated(share, for: request.query) { .list($0.map(\.peerJSON)) }
        }
    }

    /// - Parameter respond: runs on the background queue.
    private func makeShare(
        of list: ListQuery, for request: AdminRequest, completion: @escaping (HTTPResponse) -> Void,
        respond: @escaping @Sendable (ListPage<SessionStatusRow>) -> HTTPResponse
    ) {
        let filter = FleetFilter(request.query)
        let didScan = { [node] (batches: [[SessionStatusRow]]) in
            builder.run(
                { respond(Self.selectShare(of: batches, list: list, filter: filter, on: node)) },
                then: completion)
        }

        TunnelScan.scan(node.loops, to: loop, completion: didScan) {
            Array($0.relays.keys)
        } visit: { keys, server in
            keys.compactMap { key -> SessionStatusRow? in
                guard let open = server.relays[key], !open.isUDP, filter.endpoint ?? open.endpoint == open.endpoint,
                    let tunnel = open.tunnel.flatMap({ server.tunnels[$0.session] })
                else { return nil }
                return SessionStatusRow(open, through: tunnel, node: server.node.id)
            }
        }
    }

    private static func selectShare(
        of open: [[SessionStatusRow]], list: ListQuery, filter: FleetFilter, on node: ServerNode
    ) -> ListPage<SessionStatusRow> {
        let now = Deadline.now
        let closed = node.closedTransports.rows(now: now).filter { row in
            guard row.state == .interrupted, let holder = row.resumption?.holder else { return true }
            return !node.storedAgents.isPermanentlyGone(holder)
                && !node.directory.read { $0.hasExited(holder, uptime: now, now: WallTime.now) }
        }

        // Rows are large, so only those of the page are copied.
        let batches = open + [closed]
        var certain: [(batch: Int, index: Int, cursor: String)] = []
        var uncertain: [SessionStatusRow] = []
        for (batch, rows) in batches.enumerated() {
            for (index, row) in rows.enumerated()
            where filter.matches(endpoint: row.endpoint, tenant: row.tenant, agent: row.agentID) {
                if row.resumption != nil, row.state != .open || now < row.supersedesUntil {
                    uncertain.append(row)
                } else if row.matchesSearch(of: list) {
                    certain.append((batch, index, row.cursor))
                }
            }
        }

        let page = list.page(of: certain, cursor: \.cursor)
        let rows = page.rows.map { batches[$0.batch][$0.index] } + uncertain
        return ListPage(rows: rows.map { $0.addingKey() }, total: page.total + uncertain.count, next: page.next)
    }

    private static func merge(
        _ own: ListPage<SessionStatusRow>, with replies: [AdminForwards.PeerReply], list: ListQuery,
        for request: AdminRequest
    ) -> HTTPResponse {
        var transports = own.rows
        var rest = PeerPages()
        rest.add(rows: own.rows.count, total: own.total, hasMore: own.next != nil)

        var placeholders: [SessionStatusRow] = []
        for reply in replies.sorted(by: { $0.node < $1.node }) {
            guard reply.answer.status == 200, let rows = JSONValue(parsing: reply.answer.body)?.elements else {
                var row = SessionStatusRow(endpoint: PeerPages.placeholderEndpoint)
                row.node = "\(reply.node) (\(reply.answer.status == 404 ? "too old" : "no answer"))"
                placeholders.append(row)
                continue
            }
            transports += rows.compactMap(SessionStatusRow.init)
            rest.add(rows: rows.count, of: reply.answer)
        }

        // A transport that closes during the scan is found twice, and its closed row comes later.
        let latest = Dictionary(transports.compactMap { row in row.key.map { ($0, row) } }) {
            $0.attempt > $1.attempt ? $0 : $1
        }
        let sessions = (transports.filter { $0.key == nil } + latest.values).filter {
            $0.state != .ended && $0.matchesSearch(of: list)
        }

        var page = list.page(of: sessions, cursor: \.cursor)
        rest.complete(&page, cursor: \.cursor)
        return .paginated(page, for: request.query) { .list((placeholders + $0).map(\.json)) }
    }
}
