// SPDX-License-Identifier: MIT
// Answers the requests to the admin port. Control loop only. It gets numbers from the worker loops and from gossip by
// messages, and pages of other nodes from their admin ports. It changes no state.

import PikoCore
import PikoEngine

/// The pages of the admin port.
final class AdminPages {
    private let node: ServerNode
    private let loop: EventLoop
    private let forwards: AdminForwards
    private let gossip: LoopBound<GossipShell>
    let overview: Overview
    private let orders: AdminOrders
    let operators: Operators
    /// The port that serves these pages.
    weak var port: AdminPort?

    init(node: ServerNode, gossip: LoopBound<GossipShell>, loop: EventLoop) {
        self.node = node
        self.gossip = gossip
        self.loop = loop
        forwards = AdminForwards(loop: loop, tls: node.tls.admins)
        overview = Overview(node: node, loop: loop)
        orders = AdminOrders(node: node, gossip: gossip, forwards: forwards, loop: loop)
        operators = Operators(node)
    }

    /// Cancels the requests to other nodes; clients waiting for them receive no answer.
    func end() {
        forwards.end()
        overview.end()
    }

    /// Calls `answer` once, inside this call or in a later loop turn.
    func respond(to request: AdminRequest, _ answer: @escaping (AdminAnswer) -> Void) {
        if request.forward == nil, let file = WebFile.answer(to: request.path, page: .dashboard) { return answer(file) }
        switch AdminRoute(request, localID: node.id) {
        case .here(.metrics): metrics(answer)
        case .here(.agents):
            agents(of: request.query["endpoint_id"]) { [node] in answer(.json(node.markingOldKeys($0).page)) }
        case .here(.allAgents): allAgents(request, answer)
        case .here(.revocation(let name)): order(name, request, answer)
        case .here(.names(let name)): swapNames(name, request, answer)
        case .here(.release(let route)): release(route, request, answer)
        case .here(.visitors): orders.traces(request) { answer(.json($0.json)) }
        case .here(.overview): overview.respond(to: request, answer)
        case .here(.gossipNodes): gossipNodes(answer)
        case .here(.gossipNode(let id)): gossipNode(id, answer)
        case .here(let page): answer(self.page(page, request))
        case .nowhere(let reason): answer(.error(404, reason))
        case .node(let id):
            guard let other = node.cluster.node(id) else { return answer(.error(404, "no node \(id)")) }
            forwards.ask(other.adminAddress, request, answer)
        }
    }

    private func page(_ page: AdminPage, _ request: AdminRequest) -> AdminAnswer {
        switch page {
        case .health, .metrics, .agents, .allAgents, .overview, .gossipNodes, .gossipNode, .revocation, .names,
            .visitors, .release:
            .text(200)
        case .dismissal(let id): dismiss(id, request)
        case .revoked: .json(orders.list)
        case .routes: .json(routes.list)
        case .problems: .json(JSONValue(node.problems.list))
        case .login: operators.logIn(request)
        case .ready: ready(request)
        case .endpoints: .json(JSONValue(node.registry.listeners))
        case .clusterNodes: clusterNodes
        case .clusterNode(let id): clusterNode(id == "local" ? node.id : id)
        }
    }

    private func ready(_ request: AdminRequest) -> AdminAnswer {
        var answer = AdminAnswer.text(node.readiness.isForClients(node.tokens) ? 200 : 503)
        answer.fields = PartitionCheck.fields(for: request.query, on: node)
        return answer
    }

    private var clock: WallClock { WallClock(loopNow: loop.now) }

    private var clusterNodes: AdminAnswer {
        let open = node.openNodes
        return .json(.list(node.cluster.nodes.map { JSONValue(summaryOf: $0, isOpen: open.contains($0.id)) }))
    }

    private func clusterNode(_ id: String) -> AdminAnswer {
        node.cluster.node(id).map { .json(JSONValue($0)) } ?? .error(404, "no node \(id)")
    }

    /// Writes the page on the loop of gossip, because a node can have very many entries.
    private func gossipNodes(_ answer: @escaping (AdminAnswer) -> Void) {
        askGossip({ [clock] gossip in
            let nodes = (gossip?.nodes ?? []).sorted { $0.peer.id < $1.peer.id }
            return .json(.list(nodes.map { JSONValue($0, clock: clock) }))
        }, answer)
    }

    private func gossipNode(_ id: String, _ answer: @escaping (AdminAnswer) -> Void) {
        askGossip({ [clock] gossip in
            guard let gossip, let state = gossip.state(id) else { return .error(404, "no node \(id)") }
            return .json(JSONValue(state, entries: gossip.entries(id) ?? [], clock: clock))
        }, answer)
    }

    /// Calls `ask` on the loop of gossip, and `completion` with its result on this loop. `ask` gets nil if gossip has
    /// not started yet.
    private func askGossip<Part: Sendable>(
        _ ask: @escaping @Sendable (GossipShell?) -> Part, _ completion: @escaping (Part) -> Void
    ) {
        let waiting = LoopBound<(Part) -> Void>(on: loop)
        waiting.value = completion
        gossip.loop.post { [gossip] in
            let part = ask(gossip.value)
            waiting.postOnce { $0(part) }
        }
    }

    /// The agents with a tunnel to this node.
    /// - Parameter endpoint: nil for the agents of all endpoints.
    private func agents(of endpoint: String? = nil, _ completion: @escaping ([AgentRow]) -> Void) {
        LoopQuery.start(from: node.loops, to: loop) { server in
            server.tunnels.values.filter { endpoint == nil || $0.endpoint == endpoint }
                .map { AgentRow($0, node: server.node.id) }
        } completion: {
            completion($0.flatMap { $0 })
        }
    }

    /// Asks the other nodes for their agents, and adds those that no node has now.
    private func allAgents(_ request: AdminRequest, _ answer: @escaping (AdminAnswer) -> Void) {
        var rows: [AgentRow] = []
        let others = node.otherNodes
        var missing = others.count + 1
        let take = { [self] (part: [AgentRow]) in
            rows += part
            missing -= 1
            guard missing == 0 else { return }
            let connected = Set(rows.map(\.identity))
            rows += node.agents.rows.filter { !connected.contains($0.identity) }
            answer(.json(node.markingOldKeys(rows).page))
        }
        for other in others {
            var lookup = AdminRequest("/status/upstream/agents")
            lookup.credentials = request.credentials
            forwards.ask(other.adminAddress, lookup) {
                // A row of its own, so that nobody takes the node's agents for missing.
                var silent = AgentRow(endpoint: "?")
                silent.node = "\(other.id) (no answer)"
                take($0.status == 200 ? AgentRow.read(String(decoding: $0.body, as: UTF8.self)) : [silent])
            }
        }
        agents(take)
    }

    private func order(_ name: String, _ request: AdminRequest, _ answer: @escaping (AdminAnswer) -> Void) {
        guard let by = request.by else { return answer(.error(403, "orders need a token")) }
        let order = AdminOrders.Order(
            name: name.trimmed, revokes: request.method == .put,
            withKey: request.query["with_key"] == "true", by: by, credentials: request.credentials)
        orders.carryOut(order, answer)
    }

    private func dismiss(_ id: String, _ request: AdminRequest) -> AdminAnswer {
        guard let by = request.by, request.method == .put else { return .error(405, "method not allowed") }
        guard node.problems.list.silentNodes.contains(id) else { return .error(404, "no unreachable node \(id)") }
        node.problems.record(.dismissed(id))
        node.audit.log.info("node dismissed") {
            $0.add("node_id", id)
            $0.add("by", by.bearer.name)
            $0.add("peer", by.address)
        }
        return .json(.object([("dismissed", .flag(true))]))
    }

    private func swapNames(_ name: String, _ request: AdminRequest, _ answer: @escaping (AdminAnswer) -> Void) {
        guard let by = request.by, request.method == .put else { return answer(.error(405, "method not allowed")) }
        askGossip({ $0?.sharesTable ?? false }, { [node] isShared in
            guard isShared else { return answer(.error(409, AdminOrders.needsKeys)) }
            let fault = DeviceNaming.swap(name, request.query["with"] ?? "", on: node, by: by)
            answer(fault.map { .error(409, $0) } ?? .json(.object([("swapped", .flag(true))])))
        })
    }

    private var routes: OfflineRoutes { OfflineRoutes(table: node.table, cluster: node.cluster, audit: node.audit.log) }

    private func release(_ route: String, _ request: AdminRequest, _ answer: @escaping (AdminAnswer) -> Void) {
        guard let by = request.by, request.method == .delete else { return answer(.error(405, "method not allowed")) }
        askGossip({ $0?.sharesTable ?? false }, { [routes] isShared in
            answer(isShared ? routes.release(route, by: by) : .error(409, AdminOrders.needsKeys))
        })
    }

    private func metrics(_ answer: @escaping (AdminAnswer) -> Void) {
        askGossip({ $0.map(GossipReport.init) }, { [self] in metrics(with: $0, answer) })
    }

    private func metrics(with gossip: GossipReport?, _ answer: @escaping (AdminAnswer) -> Void) {
        LoopQuery.start(from: node.loops, to: loop) {
            ($0.metrics.snapshot, $0.otherNodes.requests, $0.otherNodes.sharedRequests, $0.exhausted)
        } completion: { [self] parts in
            var proxy = ProxySnapshot()
            var upstreams = upstreams
            for part in parts {
                proxy.add(part.0)
                upstreams.remoteRequests.merge(part.1, uniquingKeysWith: +)
                upstreams.sharedRequests.merge(part.2, uniquingKeysWith: +)
            }
            var page = PrometheusText()
            page.add([(labels: [], snapshot: proxy)], prefix: "piko_proxy")
            page.add(http2Faults: proxy)
            page.add(proxy.endpoints)
            page.add(upstreams)
            page.add(clusterNodes: node.cluster.nodes.map(\.status))
            page.add(node.problems.list)
            if let gossip { page.add(gossip.counters, lostPackets: gossip.lostPackets, gossip.nodes) }
            if let port { page.add([port.refused]) }
            page.add(
                exhaustedDescriptors: parts.reduce(0) { $0 + $1.3 } + (port?.exhausted ?? 0) + (gossip?.exhausted ?? 0))
            page.add(node.refusals.all)
            page.add([node.tokens.counters.refused, node.tokens.counters.failures])
            page.add(node.tls, node.certificateStates)
            if let certificates = node.certificates { page.add([certificates.orders]) }
            page.add(droppedLines: node.log.dropped)
            page.addProcess()
            answer(AdminAnswer(contentType: PrometheusText.contentType, body: Array(page.text.utf8)))
        }
    }

    private var upstreams: UpstreamSnapshot {
        var upstreams = UpstreamSnapshot()
        upstreams.connectedUpstreams = node.registry.tunnelCount
        upstreams.registeredEndpoints = node.registry.endpointCount
        upstreams.upstreamRequests = node.upstreamRequests.load(ordering: .relaxed)
        return upstreams
    }
}

/// What the metrics say about gossip.
private struct GossipReport: Sendable {
    let counters: GossipCounters
    let lostPackets: UInt64
    let exhausted: UInt64
    let nodes: [GossipNodeState]

    init(_ gossip: GossipShell) {
        counters = gossip.counters
        lostPackets = gossip.lostPackets
        exhausted = gossip.exhausted
        nodes = gossip.nodes.sorted { $0.peer.id < $1.peer.id }
    }
}
