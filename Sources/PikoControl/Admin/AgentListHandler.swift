// SPDX-License-Identifier: MIT
// The lists of agents: one row for each tunnel, or one for each agent (the fleet), of this node or of the cluster.
// Control loop only. The rows come from the worker loops and from peers, and are merged on a background queue.

import PikoCluster
import PikoCore
import PikoDirectory
import PikoEngine
import PikoRuntime

struct AgentListHandler {
    let loops: LoopGroup<ServerLoop>
    let cluster: Cluster
    let node: ServerNode
    let forwards: AdminForwards
    let builder: BackgroundJobQueue
    let loop: EventLoop
    let registry: TunnelRegistry
    let readiness: Readiness
    /// Adds the fields that the responding node computes for all rows, including the rows from peers.
    let annotate: @Sendable ([TunnelStatusRow]) -> [TunnelStatusRow]

    struct PeerReply: Sendable {
        let node: String
        let answer: HTTPResponse
        /// Whether the peer runs an older version, and has listed its tunnels instead of its agents.
        var isFallback = false
    }

    // MARK: Tunnels

    /// The tunnels of this node.
    func listLocalTunnels(
        for request: AdminRequest, query list: ListQuery, completion answer: @escaping (HTTPResponse) -> Void
    ) {
        collectLocalTunnels(of: request.query["endpoint_id"]) { [annotate] parts in
            builder.run(
                {
                    Self.makeTunnelListResponse(of: parts.flatMap { $0 }, query: list, for: request, annotate: annotate)
                },
                then: answer)
        }
    }

    /// The tunnels of all nodes, and the last row of each agent that has none.
    func listClusterTunnels(
        for request: AdminRequest, query list: ListQuery, completion answer: @escaping (HTTPResponse) -> Void
    ) {
        let endpoint = request.query["endpoint_id"]
        let filter = endpoint.map { "?endpoint_id=\(PercentEncoding.pathSegment($0))" } ?? ""
        queryPeers("/status/upstream/agents\(filter)", for: request) { replies in
            collectLocalTunnels(of: endpoint) { [node, annotate] parts in
                builder.run(
                    {
                        var rows = parts.flatMap { $0 } + replies.flatMap(Self.decodeTunnelRows)
                        rows += node.storedAgents.rows(excluding: Set(rows.map(\.identity))).filter {
                            (endpoint == nil || $0.endpoint == endpoint) && !node.tenants.isOfRemovedTenant($0)
                        }
                        return Self.makeTunnelListResponse(of: rows, query: list, for: request, annotate: annotate)
                    }, then: answer)
            }
        }
    }

    private func collectLocalTunnels(of endpoint: String?, completion: @escaping ([[TunnelStatusRow]]) -> Void) {
        let id = cluster.localID
        guard let endpoint else {
            return TunnelScan.start(
                from: loops, to: loop, visit: { $0.map { TunnelStatusRow($0, node: id) } }, completion: completion)
        }
        LoopQuery.start(
            from: loops, to: loop, ask: { $0.tunnels(of: endpoint).map { TunnelStatusRow($0, node: id) } },
            completion: completion)
    }

    private static func decodeTunnelRows(in reply: PeerReply) -> [TunnelStatusRow] {
        guard reply.answer.status != 200 else { return TunnelStatusRow.decodeList(reply.answer.body) }
        // A placeholder row shows that the node did not respond, so that its agents are not mistaken for offline.
        var silent = TunnelStatusRow(endpoint: "?")
        silent.node = "\(reply.node) (no answer)"
        return [silent]
    }

    /// Filters the rows and returns one page, sorted by endpoint and then oldest first.
    private static func makeTunnelListResponse(
        of rows: [TunnelStatusRow], query list: ListQuery, for request: AdminRequest,
        annotate: ([TunnelStatusRow]) -> [TunnelStatusRow]
    ) -> HTTPResponse {
        let found = rows.filter {
            list.searchTermMatches([$0.endpoint, $0.name, $0.addr, $0.version, $0.node, $0.tenant])
        }
        let page = list.page(of: found) {
            "\($0.endpoint)\n\($0.since ?? "~")\n\($0.node ?? "")\n\($0.addr ?? "")\n\($0.name ?? "")"
        }
        return .paginated(page, for: request.query) { .list(annotate($0).map(\.json)) }
    }

    // MARK: The fleet

    /// Responds to a peer with this node's agents. With `?since=`, the response is a `NodeAgentsReport`; older nodes
    /// ignore that parameter.
    func listLocalAgents(_ query: QueryFields, completion answer: @escaping (HTTPResponse) -> Void) {
        if let stamp = query["since"] {
            return makeLocalReport(since: stamp) { report in builder.run({ .json(report.json) }, then: answer) }
        }

        let selection = FleetFilter(query)
        collectLocalAgents(selection) { [node] parts in
            builder.run(
                { () -> HTTPResponse in
                    let all = parts.flatMap { $0 } + Self.disconnectedAgents(selection, on: node)
                    return .json(.list(FleetTable.mergedByTenant(all).map(\.json)))
                }, then: answer)
        }
    }

    func listClusterAgents(
        for request: AdminRequest, query: FleetQuery, completion answer: @escaping (HTTPResponse) -> Void
    ) {
        collectAgentsFromAllNodes(query.selection, for: request) { [node] parts, silent in
            builder.run(
                { Self.makeFleetResponse(of: parts, unresponsiveNodes: silent, on: node, query: query) }, then: answer)
        }
    }

    /// Collects what each node and the shared table know about the selected agents, and which nodes did not respond.
    func collectAgentsFromAllNodes(
        _ selection: FleetFilter, for request: AdminRequest,
        completion: @escaping ([FleetAgent], _ silent: [String]) -> Void
    ) {
        let target = selection.appendedAsQuery(to: "/status/upstream/fleet")
        queryPeers(target, fallback: "/status/upstream/agents", for: request) { replies in
            collectLocalAgents(selection) { [node] own in
                builder.run(
                    { Self.mergeAgentLists(selection, localAgents: own, peerReplies: replies, on: node) },
                    then: { completion($0.0, $0.1) })
            }
        }
    }

    private static func makeFleetResponse(
        of parts: [FleetAgent], unresponsiveNodes silent: [String], on node: ServerNode, query: FleetQuery
    )
        -> HTTPResponse
    {
        let fields = FleetTable(parts).jsonFieldsOfPage(
            for: query, serverVersion: PikoVersion.text, status: node.directory.snapshot.status(of:),
            protocols: EndpointExposureSnapshot(node).protocols(of:))
        return .json(.object(fields + [("silent", .list(silent.map { .text($0) }))]))
    }

    private static func mergeAgentLists(
        _ selection: FleetFilter, localAgents own: [[FleetAgent]], peerReplies replies: [PeerReply],
        on node: ServerNode
    )
        -> (parts: [FleetAgent], silent: [String])
    {
        var parts = own.flatMap { $0 } + disconnectedAgents(selection, on: node)
        var silent: [String] = []
        for reply in replies {
            // Older nodes ignore the selection.
            let selected = decodeAgents(in: reply)?.filter(selection.matches)
            if let selected { parts += selected } else { silent.append(reply.node) }
        }

        let known = Set(parts.flatMap { part in part.endpoints.map { "\($0)\n\(part.name)" } })
        parts += node.storedAgents.agents(
            matching: selection, excluding: known, isStoredTenant: node.tenants.isInSharedTable)
        parts.removeAll { !$0.isOnline && node.tenants.wasRemoved($0.tenant, after: $0.since) }
        return (parts, silent)
    }

    private static func disconnectedAgents(_ selection: FleetFilter, on node: ServerNode) -> [FleetAgent] {
        guard let tenant = selection.tenant else {
            return node.directory.snapshot.local.disconnected.filter(selection.matches)
        }
        return node.directory.read { $0.local.disconnectedAgents(ofTenant: tenant) }.filter(selection.matches)
    }

    private static func decodeAgents(in reply: PeerReply) -> [FleetAgent]? {
        guard reply.answer.status == 200 else { return nil }
        if reply.isFallback { return TunnelStatusRow.decodeList(reply.answer.body).map(\.fleetPart) }
        return JSONValue(parsing: reply.answer.body)?.elements?.compactMap { FleetAgent($0) }
    }

    private func collectLocalAgents(_ selection: FleetFilter, completion: @escaping ([[FleetAgent]]) -> Void) {
        let id = cluster.localID
        TunnelScan.start(
            from: loops, to: loop, selection: selection,
            visit: { FleetTable.mergedByTenant($0.map { $0.makeFleetAgent(onNode: id) }.filter(selection.matches)) },
            completion: completion)
    }

    // MARK: Connected agents

    /// Timeout for a peer's report. It is short, because one slow peer delays all events.
    private static let reportTimeout: TimeAmount = .seconds(3)

    /// Collects one report from each active node. A node whose version stamp still equals its entry in `stamps` omits
    /// its list of agents, so polling is cheap.
    func collectReports(
        for request: AdminRequest, since stamps: [String: String], completion: @escaping ([NodeAgentsReport]) -> Void
    ) {
        let target = { (id: String) in
            "/status/upstream/fleet?since=\(PercentEncoding.pathSegment(stamps[id] ?? "0"))"
        }
        queryPeers(target, fallback: "/status/upstream/agents", timeout: Self.reportTimeout, for: request) { replies in
            makeLocalReport(since: stamps[cluster.localID]) { own in
                builder.run({ [own] + replies.map(Self.decodeAgentReport) }, then: completion)
            }
        }
    }

    private func makeLocalReport(since known: String?, completion: @escaping (NodeAgentsReport) -> Void) {
        var report = NodeAgentsReport(node: cluster.localID, agents: nil)
        report.stamp = String(registry.stamp, radix: 16)
        report.isLeaving = !readiness.isServing.load(ordering: .relaxed)
        guard report.stamp != known else { return completion(report) }

        builder.run(
            { [node] in node.directory.snapshot.local.connected },
            then: { agents in
                report.agents = agents
                completion(report)
            })
    }

    private static func decodeAgentReport(in reply: PeerReply) -> NodeAgentsReport {
        let isReport = reply.answer.status == 200 && reply.answer.body.first == UInt8(ascii: "{")
        if isReport,
            let report = JSONValue(parsing: reply.answer.body).flatMap({ NodeAgentsReport($0, of: reply.node) })
        {
            return report
        }

        let agents = Self.decodeAgents(in: reply)
        var report = NodeAgentsReport(node: reply.node, agents: agents?.filter(\.isOnline))
        report.isSilent = agents == nil
        return report
    }

    // MARK: Peers

    /// Sends a GET request to each active peer.
    /// - Parameter fallback: the path to request instead if a peer responds to `target` with 404.
    func queryPeers(
        _ target: String, fallback: String? = nil, for request: AdminRequest,
        completion: @escaping ([PeerReply]) -> Void
    ) {
        queryPeers(
            { _ in target }, fallback: fallback, timeout: AdminForwards.timeout, for: request, completion: completion)
    }

    /// - Parameters:
    ///   - target: returns the path to request, given the peer's id.
    ///   - timeout: the timeout for a peer without tunnels. Peers with tunnels get longer.
    private func queryPeers(
        _ target: (String) -> String, fallback: String?, timeout: TimeAmount, for request: AdminRequest,
        completion: @escaping ([PeerReply]) -> Void
    ) {
        let peers = cluster.nodes.filter { $0.id != cluster.localID && $0.status == .active }
        guard !peers.isEmpty else { return completion([]) }

        var replies: [PeerReply] = []
        let count = peers.count
        func ask(_ id: String, at address: String, timeout: TimeAmount, for page: String) {
            let lookup = AdminRequest(page, credentials: request.credentials)
            forwards.ask(address, lookup, timeout: timeout) { answer in
                if answer.status == 404, let fallback, page != fallback {
                    return ask(id, at: address, timeout: timeout, for: fallback)
                }
                replies.append(PeerReply(node: id, answer: answer, isFallback: page == fallback))
                if replies.count == count { completion(replies) }
            }
        }

        for peer in peers {
            let timeout = AdminForwards.timeout(of: peer) - AdminForwards.timeout + timeout
            ask(peer.id, at: peer.adminAddress, timeout: timeout, for: target(peer.id))
        }
    }
}
