// SPDX-License-Identifier: MIT
// Carries out the actions of a request's `UpstreamSearch` on a server: opens streams of its own tunnels, and streams or
// connections to peers. The search reads the node's registry and its view of the cluster through it. One per loop.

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
    private(set) var balancesAcrossCluster = false
    /// How long a request waits for an agent or a service that restarts.
    private(set) var queueTimeout: TimeAmount = .zero
    /// A fast generator: a system call per selection would cost as much as the selection.
    private var random = SeededRandomGenerator(seed: .random(in: 0 ... .max))
    private var probed = RequestsAwaitingPing()
    /// The tunnels whose `TunnelMeter` is sampled, by session.
    private var sampled: [UInt64] = []
    let queue: UpstreamWaitQueue

    init(server: ServerLoop) {
        self.server = server
        node = server.node
        otherNodes = server.otherNodes
        loop = server.index
        queue = UpstreamWaitQueue(owners: node.agents.owners, counts: node.queuedRequests, log: node.log)
        configure(server.node.configuration.proxy)
    }

    func configure(_ proxy: ProxyConfiguration) {
        balancesAcrossCluster = proxy.loadBalancing == .cluster
        queueTimeout = TimeAmount(proxy.queueTimeout)
    }

    func sampleByteRates() {
        sampled = sampled.filter {
            guard let tunnel = server.tunnels[$0] else { return false }
            return tunnel.meter.sample(tunnel.session, open: tunnel.openCount, requests: tunnel.requests)
        }
    }

    func acquire(
        _ request: UpstreamRequest, search: inout UpstreamSearch, for receiver: any UpstreamReceiver, now: Deadline
    ) -> UpstreamAnswer {
        if let holder = request.query.holder, !request.query.isFromPeer, isGone(holder) { return .none(.agentGone) }

        var isQueued = false
        while true {
            let action = search.nextAction(for: request.query, among: self, now: now)
            if isQueued {
                if case .wait(let end) = action { return .later(until: end) }
                queue.remove(receiver)
                isQueued = false
            }

            let answer: UpstreamAnswer
            switch action {
            case .open(let tunnel):
                guard tunnel.loop == loop else { return .elsewhere(loop: tunnel.loop) }
                answer = open(tunnel, for: request, receiver: receiver)
            case .forward(let peer): answer = open(peer, for: request, receiver: receiver)
            case .fail(let error): return .none(error)
            case .wait:
                // The search is asked once more, because another thread's change wakes only what is queued already.
                isQueued = queue.add(receiver, for: request.query.endpoint)
                if !isQueued { search.queueIsFull() }
                continue
            }
            guard case .none(let error) = answer else { return answer }
            search.couldNotOpen(error)
        }
    }

    func cancel(_ receiver: any UpstreamReceiver) {
        if !probed.remove(receiver) { queue.remove(receiver) }
    }

    /// The tunnel has answered its ping, has become silent, or has closed.
    func probeDidEnd(of tunnel: TunnelID) {
        for receiver in probed.receivers(of: tunnel) where probed.remove(receiver) { receiver.selectAgain() }
    }

    func tunnelCount(of endpoint: String) -> Int {
        node.registry.count(endpoint: endpoint) + node.cluster.remoteListeners(endpoint)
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
        guard node.registry.count(endpoint: endpoint) > 0 else { return .noUpstreams }
        return node.registry.protocolMismatch(of: endpoint, filter: filter)
    }

    /// Opens a stream of a certain tunnel on this loop.
    private func open(_ id: TunnelID, for request: UpstreamRequest, receiver: any UpstreamReceiver) -> UpstreamAnswer {
        guard let tunnel = server.tunnels[id.session] else { return .none(.noUpstreams) }

        var admission = StreamAdmission(tunnel.condition)
        admission.allowsClient = request.isPreflight || tunnel.permit.allowed?.allowsClient(request.grant) != false
        admission.lacksCredentials = tunnel.service.speaks == .network && request.grant == nil
        admission.isTenantFull = tunnel.usage?.isFull == true
        if let error = admission.refusal(isResuming: request.tcp?.isResuming == true) {
            if error == .tenantLimit, let tenant = tunnel.usage {
                node.recordRefusal(ofTenant: tenant.id, limitName: "connections")
            }
            return .none(error)
        }

        if tunnel.awaitsAnswer {
            probed.add(receiver, to: id)
            return .later(until: .distantFuture)
        }
        if !tunnel.meter.isSampled {
            tunnel.meter.startSampling(tunnel.session)
            sampled.append(tunnel.id.session)
        }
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

    /// Opens a stream or a connection to a peer.
    private func open(_ peer: NodeChoice, for request: UpstreamRequest, receiver: any UpstreamReceiver)
        -> UpstreamAnswer
    {
        guard let pool = otherNodes.pool(to: peer) else { return .none(.noNode) }
        if request.mayShare, let opened = pool.sessions?.open(request, beside: pool) { return .opened(opened) }
        return pool.acquire(request.handler, for: receiver)
    }

    /// Whether another node is known to have the endpoint.
    func hasOtherNode(for endpoint: String) -> Bool { node.cluster.remoteListeners(endpoint) > 0 }
}

extension TunnelUpstreams: UpstreamCandidates {
    var hasUnfitTunnels: Bool { node.registry.hasUnfit }

    func selectTunnel(for query: UpstreamQuery, excluding tunnels: [TunnelID]) -> TunnelID? {
        if let holder = query.holder {
            guard let id = node.agents.tunnel(ofPublicListenerName: holder), !tunnels.contains(id) else { return nil }
            return id.loop == loop || !query.isBound ? id : nil
        }
        return node.registry.select(
            endpoint: query.endpoint, preferredLoop: query.preferredLoop, isBound: query.isBound, filter: query.filter,
            preferring: query.stickyAgents, excluding: tunnels)
    }

    func selectPeer(for query: UpstreamQuery, excluding peers: [String]) -> NodeChoice? {
        node.cluster.select(
            endpoint: query.endpoint, target: query.filter.target, preferring: query.stickyAgents,
            excluding: addingUnfit(to: peers), using: &random)
    }

    /// Adds the peers whose certificate, or ours, is not trusted.
    private func addingUnfit(to peers: [String]) -> [String] {
        let unfit = otherNodes.unfitNodes
        return unfit.isEmpty ? peers : peers + unfit
    }

    func rankOfTunnels(for query: UpstreamQuery, excluding tunnels: [TunnelID]) -> UpstreamRank? {
        node.registry.rank(of: query.endpoint, filter: query.filter, preferring: query.stickyAgents, excluding: tunnels)
    }

    func rankOfPeers(for query: UpstreamQuery, excluding peers: [String]) -> UpstreamRank? {
        node.cluster.rank(
            of: query.endpoint, target: query.filter.target, preferring: query.stickyAgents,
            excluding: addingUnfit(to: peers))
    }

    func isTurnOfPeers(for query: UpstreamQuery, excluding tunnels: [TunnelID], and peers: [String]) -> Bool {
        let excluded = addingUnfit(to: peers) + node.cluster.avoidedPeers
        let others = node.cluster.remoteListeners(query.endpoint, excluding: excluded)
        guard others > 0 else { return false }
        let here = node.registry.count(endpoint: query.endpoint, excluding: tunnels)
        return Int.random(in: 0..<(here + others), using: &random) < others
    }

    func status(ofTunnel tunnel: TunnelID) -> CandidateStatus? { node.registry.status(of: tunnel) }

    func status(ofPeer peer: String, for query: UpstreamQuery) -> CandidateStatus? {
        guard !otherNodes.unfitNodes.contains(peer) else { return nil }
        return node.cluster.status(of: peer, at: query.endpoint, target: query.filter.target)
    }

    func protocolMismatch(for query: UpstreamQuery) -> ProxyError? {
        query.holder == nil ? node.registry.protocolMismatch(of: query.endpoint, filter: query.filter) : nil
    }

    func absenceError(for query: UpstreamQuery, excluding peers: [String]) -> ProxyError {
        if let holder = query.holder, node.agents.tunnel(ofPublicListenerName: holder) == nil { return .unreachable }
        if query.isFromPeer, query.trail.isEmpty { return .noUpstreams }
        if node.cluster.remoteListeners(query.endpoint, excluding: peers) > 0 { return .noNode }
        return node.directory.isPartitioned ? .nodesApart : .noUpstreams
    }

    func reconnectWindow(for query: UpstreamQuery) -> TimeAmount {
        // Waiting does not help against a TLS error.
        let isOnUnfitPeer = otherNodes.unfitNodes.contains { node.cluster.status(of: $0, at: query.endpoint) != nil }
        return isOnUnfitPeer ? .zero : node.reconnectWindow(of: query.endpoint, timeout: queueTimeout)
    }

    func drainTime(for query: UpstreamQuery, inLast time: TimeAmount) -> TimeAmount {
        let now = WallTime.now
        return node.directory.read { $0.drainTime(of: query.endpoint, since: now - time, now: now) }
    }

    func hasReturningStandby(for query: UpstreamQuery) -> Bool {
        node.registry.hasReturningStandby(at: query.endpoint) || node.cluster.hasReturningStandby(at: query.endpoint)
    }

    func stickyServiceLastSeen(for query: UpstreamQuery) -> Deadline? {
        node.cluster.lastSeen(query.stickyAgents, at: query.endpoint, now: server.loop.now)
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
