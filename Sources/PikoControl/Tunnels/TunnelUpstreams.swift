// SPDX-License-Identifier: MIT
// Selects and opens a server's upstreams: streams of its own tunnels, and streams or connections to nodes that have
// other tunnels. Uses the node's registry and its view of the cluster. If the selected tunnel lives on another loop,
// reports that loop instead. One per loop.

import PikoCluster
import PikoCore
import PikoDirectory
import PikoEngine
import PikoProxy
import PikoRuntime

/// Opens upstreams for the proxy of one loop. Loop-confined.
final class TunnelUpstreams: UpstreamProvider {
    private unowned let server: ServerLoop
    private let node: ServerNode
    private let otherNodes: NodePool
    /// Index of the loop within the process.
    private let loop: Int
    /// Whether requests are balanced over all tunnels of the cluster, instead of preferring those of this node.
    private var spreads = false
    /// How long a request waits for an agent or a service that restarts.
    private(set) var queueTimeout: TimeAmount = .zero
    /// A fast generator: a system call per selection would cost as much as the selection.
    private var random = SeededRandomGenerator(seed: .random(in: 0 ... .max))
    private var probed = RequestsAwaitingPing()

    init(server: ServerLoop) {
        self.server = server
        node = server.node
        otherNodes = server.otherNodes
        loop = server.index
        configure(server.node.configuration.proxy)
    }

    func configure(_ proxy: ProxyConfiguration) {
        spreads = proxy.loadBalancing == .cluster
        queueTimeout = TimeAmount(proxy.queueTimeout)
    }

    private lazy var awaited = UpstreamWaitQueue(
        on: server.loop, owners: node.agents.owners, counts: node.queuedRequests, log: node.log
    ) {
        [unowned self] endpoint, nodes in
        node.registry.count(endpoint: endpoint) > 0
            || node.cluster.remoteListeners(endpoint, excluding: nodes) > 0
            || !node.agentMayReconnect(to: endpoint, within: queueTimeout)
    }

    func acquire(_ request: UpstreamRequest, for receiver: any UpstreamReceiver) -> UpstreamAnswer {
        if let wait = stickyWait(request), awaited.enqueue(receiver, for: request, wait: wait) { return .later(wait) }
        let answer = find(request, for: receiver)
        if case .probing(let tunnel) = answer { probed.add(receiver, to: tunnel) }
        guard case .none(let error) = answer, let reason = reasonToWait(request, after: error) else { return answer }
        let earlier = request.attempts.wait.flatMap { $0.reason == .sticky ? nil : $0.end }
        let wait = UpstreamWait(reason: reason, end: earlier ?? server.loop.now + queueTimeout)
        if waitsHere(request), awaited.enqueue(receiver, for: request, wait: wait) { return .later(wait) }
        return reason == .service ? .none(.restarting) : answer
    }

    /// A request waits at the node that its client has connected to, which can try all others. But that node cannot
    /// send a streamed body again.
    private func waitsHere(_ request: UpstreamRequest) -> Bool { !request.localOnly || !request.isBuffered }

    private func reasonToWait(_ request: UpstreamRequest, after error: ProxyError) -> UpstreamWait.Reason? {
        guard request.tcp?.holder == nil else { return nil }
        if error == .restarting || request.attempts.metRestart { return .service }
        guard error.kind == .noUpstreams, waitsHere(request), !request.attempts.reachedAgent,
            node.agentMayReconnect(to: request.endpoint, within: queueTimeout), !isOnUnfitNode(request.endpoint)
        else { return nil }
        return .agent
    }

    /// Whether an agent is connected to a node whose certificate, or ours, is not trusted. Waiting does not help then.
    private func isOnUnfitNode(_ endpoint: String) -> Bool {
        let unfit = otherNodes.unfitNodes
        return !unfit.isEmpty
            && node.cluster.remoteListeners(endpoint, excluding: unfit) < node.cluster.remoteListeners(endpoint)
    }

    func cancel(_ receiver: any UpstreamReceiver) {
        if !probed.remove(receiver) { awaited.cancel(receiver) }
    }

    /// The tunnel has answered its ping, has become silent, or has closed.
    func probeDidEnd(of tunnel: TunnelID) {
        for receiver in probed.receivers(of: tunnel) where probed.remove(receiver) { receiver.selectAgain() }
    }

    private func find(_ request: UpstreamRequest, for receiver: any UpstreamReceiver) -> UpstreamAnswer {
        if let holder = request.tcp?.holder, !request.localOnly, isGone(holder) { return .none(.agentGone) }
        if isBetterElsewhere(request) {
            // The sender's view is out of date. It tries the other node after a refusal.
            if request.localOnly { return .none(.noUpstreams) }
            let answer = forward(request, for: receiver, otherwise: .noUpstreams)
            if case .none = answer {} else { return answer }
        }
        let answer = acquireHere(request)
        guard case .none(let error) = answer else { return answer }
        if request.localOnly, !request.mayForwardAgain || error != .noUpstreams {
            return .none(misfit(request) ?? error)
        }
        return forward(request, for: receiver, otherwise: misfit(request) ?? error)
    }

    // MARK: Tunnels of this node

    /// Maximum selections per call. A selection fails if the tunnel has closed in the meantime.
    private static let attempts = 3

    /// Opens a stream of a tunnel of this node.
    private func acquireHere(_ request: UpstreamRequest) -> UpstreamAnswer {
        if let holder = request.tcp?.holder { return acquire(from: holder, request) }
        var tried = request.attempts.tunnels
        var selected = request.attempts.selected
        var failure = ProxyError.noUpstreams
        for _ in 0..<Self.attempts {
            let choice = selected ?? select(request, tried)
            selected = nil
            guard let choice else { break }
            if choice.loop != loop { return .elsewhere(choice) }
            let answer = open(choice, for: request)
            guard case .none(let error) = answer else { return answer }
            failure = error
            // Such tunnels come last, so no better one is left.
            if failure == .restarting { break }
            if failure == .tenantLimit, let tenant = server.tunnels[choice.session]?.usage {
                node.recordRefusal(ofTenant: tenant.id, limitName: "connections")
                break
            }
            tried.append(choice)
        }
        return .none(failure)
    }

    /// Opens a stream to the agent that holds the TCP connection to resume.
    private func acquire(from holder: ClusterListenerID, _ request: UpstreamRequest) -> UpstreamAnswer {
        guard let id = node.agents.tunnel(ofPublicListenerName: holder), !request.attempts.tunnels.contains(id) else {
            return .none(.unreachable)
        }
        guard id.loop == loop else { return request.isBound ? .none(.noUpstreams) : .elsewhere(id) }
        guard server.tunnels[id.session]?.resumes == holder else { return .none(.unreachable) }
        return open(id, for: request)
    }

    /// Whether the agent that holds a TCP connection has ended for good.
    private func isGone(_ holder: ClusterListenerID) -> Bool {
        node.agents.tunnel(ofPublicListenerName: holder) == nil
            && node.searchConfirmsAgentExit(holder, now: server.loop.now)
    }

    /// Why a client of TCP or UDP could not connect to the endpoint now; nil if it probably can. Opens no stream.
    func refusal(of resolution: ResolvedRequest) -> ProxyError? {
        let (filter, endpoint) = (resolution.filter, resolution.site.endpoint)
        if node.directory.status(of: endpoint)?.state == .disabled { return .disabled }
        if hasOtherNode(for: endpoint) {
            // Gossip omits HTTP services and those of Piko 0.9, so only a missing or needless target is certain.
            let offered = Set(node.cluster.remoteMarks(of: endpoint).compactMap { $0.offer?.service })
            guard !offered.isEmpty, node.registry.count(endpoint: endpoint, filter: filter) == 0 else { return nil }
            if resolution.speaks == .network { return offered.contains(.network) ? nil : .notNetwork }
            return offered == [.network] ? .onlyNetwork : nil
        }
        return node.registry.count(endpoint: endpoint) > 0 ? misfit(filter, endpoint) : .noUpstreams
    }

    /// The reason if the endpoint has tunnels, but none that the request may use.
    private func misfit(_ request: UpstreamRequest) -> ProxyError? {
        request.attempts.tunnels.isEmpty && request.tcp?.holder == nil ? misfit(request.filter, request.endpoint) : nil
    }

    private func misfit(_ filter: TunnelFilter, _ endpoint: String) -> ProxyError? {
        func count(_ filter: TunnelFilter?) -> Int { node.registry.count(endpoint: endpoint, filter: filter) }
        let all = count(nil)
        // One that fits may be full, or on a loop that the connection cannot move to.
        guard all > 0, count(filter) == 0 else { return nil }
        if count(TunnelFilter(.network)) == all { return .onlyNetwork }
        return count(TunnelFilter(.udp)) == all ? .onlyUDP : filter.mismatchError
    }

    private func select(_ request: UpstreamRequest, _ tried: [TunnelID]) -> TunnelID? {
        node.registry.select(
            endpoint: request.endpoint, preferredLoop: request.preferredLoop, isBound: request.isBound,
            filter: request.filter, preferring: request.attempts.agents, excluding: tried)
    }

    /// Opens a stream of a certain tunnel on this loop.
    private func open(_ id: TunnelID, for request: UpstreamRequest) -> UpstreamAnswer {
        guard let tunnel = server.tunnels[id.session], !tunnel.isSilent else { return .none(.noUpstreams) }
        if let allowed = tunnel.permit.allowed, !request.isPreflight, !allowed.allowsClient(request.grant) {
            return .none(.refusedByPolicy)
        }
        // A rule can change after the agent has connected.
        if tunnel.service.speaks == .network, request.grant == nil { return .none(.anonymous) }
        if tunnel.condition.isDisabled { return .none(.disabled) }
        if tunnel.condition.isRestarting, request.tcp?.holder == nil { return .none(.restarting) }
        if request.attempts.wait?.reason == .agent, !isSuccessor(tunnel) { return .none(.noUpstreams) }
        if let tenant = tunnel.usage, tenant.isFull, request.tcp?.isResuming != true { return .none(.tenantLimit) }
        if tunnel.awaitsAnswer { return .probing(id) }
        do throws(EngineError) {
            let stream = try tunnel.open(for: request.tcp, header: request.sessionHeader, handler: request.handler)
            node.upstreamRequests.add(1, ordering: .relaxed)
            return .opened(OpenedUpstream(stream, of: tunnel))
        } catch {
            // A lost tunnel leaves the registry one loop iteration after its streams have ended.
            let isLeaving = error == .goingAway || error == .closed && !tunnel.isDenied
            guard error == .limit else { return .none(isLeaving ? .noUpstreams : .unreachable) }
            node.refusals.streams.increment()
            return .none(.overloaded)
        }
    }

    private func isSuccessor(_ tunnel: ServerTunnel) -> Bool {
        node.directory.read { $0.mayTakeOverQueuedRequests(name: tunnel.agent.bearer?.name ?? "", at: tunnel.endpoint) }
    }

    // MARK: Other nodes

    /// Opens a stream or a connection to a node that has the endpoint. Returns `failure` if there is none.
    private func forward(
        _ request: UpstreamRequest, for receiver: any UpstreamReceiver, otherwise failure: @autoclosure () -> ProxyError
    ) -> UpstreamAnswer {
        let unfit = otherNodes.unfitNodes
        var tried = unfit.isEmpty ? request.attempts.nodes : request.attempts.nodes + unfit
        for _ in 0..<Self.attempts {
            let choice = node.cluster.select(
                endpoint: request.endpoint, preferring: request.attempts.agents, excluding: tried, using: &random)
            guard let choice else { break }
            if let pool = otherNodes.pool(to: choice) {
                if request.mayShare, let opened = pool.sessions?.open(request, beside: pool) { return .opened(opened) }
                return pool.acquire(request.handler, for: receiver)
            }
            tried.append(choice.id)
        }
        let failure = failure()
        guard failure == .noUpstreams else { return .none(failure) }
        let asked = request.attempts.nodes.filter { !unfit.contains($0) }
        if node.cluster.remoteListeners(request.endpoint, excluding: asked) > 0 { return .none(.noNode) }
        return .none(node.directory.isPartitioned ? .nodesApart : failure)
    }

    /// Whether another node is known to have the endpoint.
    func hasOtherNode(for endpoint: String) -> Bool { node.cluster.remoteListeners(endpoint) > 0 }

    // MARK: Health and sticky sessions

    private func rankHere(_ request: UpstreamRequest) -> UpstreamRank? {
        node.registry.rank(
            of: request.endpoint, filter: request.filter, preferring: request.attempts.agents,
            excluding: request.attempts.tunnels)
    }

    private func rankElsewhere(_ request: UpstreamRequest) -> UpstreamRank? {
        node.cluster.rank(
            of: request.endpoint, preferring: request.attempts.agents,
            excluding: request.attempts.nodes + otherNodes.unfitNodes)
    }

    /// Whether another node should get the request although this one has a tunnel for it.
    private func isBetterElsewhere(_ request: UpstreamRequest) -> Bool {
        let mayPreferOthers = !request.localOnly && (spreads || !request.attempts.agents.isEmpty)
        guard mayPreferOthers || node.registry.hasUnfit, request.attempts.selected == nil, request.tcp?.holder == nil,
            let here = rankHere(request), mayPreferOthers || here.fitness != .healthy,
            let elsewhere = rankElsewhere(request)
        else { return false }
        if request.localOnly {
            return request.isBuffered && here.fitness == .unhealthy && elsewhere.fitness != .unhealthy
        }
        return elsewhere < here || elsewhere == here && !here.isSticky && isTurnOfOthers(request)
    }

    /// Another service would take a sticky client over for good, so the client waits a moment for its own.
    private func stickyWait(_ request: UpstreamRequest) -> UpstreamWait? {
        let (attempts, now) = (request.attempts, server.loop.now)
        guard !attempts.agents.isEmpty, attempts.selected == nil, !attempts.reachedAgent, request.tcp?.holder == nil,
            attempts.wait == nil || attempts.wait?.reason == .sticky
        else { return nil }
        let here = rankHere(request)
        if here?.isSticky == true { return nil }
        let elsewhere = request.localOnly ? nil : rankElsewhere(request)
        guard here != nil || elsewhere != nil, elsewhere?.isSticky != true,
            let seen = node.cluster.lastSeen(attempts.agents, at: request.endpoint, now: now)
        else { return nil }
        let end = attempts.wait?.end ?? seen + min(RecentlyLostStickyAgents.maxWait, queueTimeout)
        return now < end ? UpstreamWait(reason: .sticky, end: end) : nil
    }

    /// With cluster-wide balancing: whether this request goes to another node. Chosen at random, weighted by the number
    /// of tunnels.
    private func isTurnOfOthers(_ request: UpstreamRequest) -> Bool {
        guard spreads else { return false }
        let others = node.cluster.remoteListeners(
            request.endpoint, excluding: request.attempts.nodes + otherNodes.unfitNodes)
        guard others > 0 else { return false }
        let here = node.registry.count(endpoint: request.endpoint, excluding: request.attempts.tunnels)
        return Int.random(in: 0..<(here + others), using: &random) < others
    }
}

extension OpenedUpstream {
    /// A new stream of an agent's tunnel, not acknowledged yet.
    init(_ stream: Connection, of tunnel: ServerTunnel) {
        self.init(stream, in: tunnel.id)
        mayRefuse = tunnel.service.speaks == .http
        isRaw = tunnel.service.speaks?.isTCP ?? false
        proxyProtocol = tunnel.service.proxyProtocol
        agent = tunnel.address
        tenant = tunnel.usage
        home = tunnel.service.mark
    }
}
