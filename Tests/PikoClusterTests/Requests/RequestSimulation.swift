// SPDX-License-Identifier: MIT
// Requests in a `SimulatedCluster`. Gossip, the directory, the selection, `HTTPExchange`, `UpstreamSearch`,
// `TunnelPlan`, `TunnelCondition` and `OutageTracker` are real. Sockets, clocks and services are models. Times are
// virtual milliseconds.

@testable import PikoCluster
@testable import PikoCore
@testable import PikoDirectory

final class RequestSimulation {
    static let dialTimeout: UInt64 = 10_000
    static let peerDialTimeout: UInt64 = 1_000
    /// Time in which gossip spreads a change, even on the worst of the simulated networks.
    static let settlingTime: UInt64 = 4_000

    var cluster: SimulatedCluster
    var random: SeededRandomGenerator
    let loops: Int
    var balancesAcrossCluster = false
    var queueTimeout: UInt64 = 10_000
    /// `proxy.timeout`; 0: no limit.
    var requestTimeout: UInt64 = 0
    /// As for tunnels that can be resumed. The ping saves most requests from a dead tunnel, so it hides other bugs.
    var pingsIdleTunnels = false
    private(set) var now: UInt64
    private(set) var nodes: [SimulatedNode] = []
    var agents: [SimulatedAgent] = []
    var requests: [SimulatedRequest] = []
    var unfinished = 0
    private(set) var ingressDownUntil: UInt64 = 0
    var lastSession: UInt64 = 0
    private var partitions: [(time: Range<UInt64>, side: Set<Int>)] = []
    private var agentViolations: [String] = []
    private var events: [UInt64: [() -> Void]] = [:]
    private var changes: [(node: Int, change: ClusterChange)] = []

    var deadline: Deadline { Deadline(uptime: .milliseconds(now)) }
    var wallTime: WallTime { WallTime(unixSeconds: 1_700_000_000.0) + .milliseconds(now) }

    init(
        nodes count: Int, loops: Int = 1, seed: UInt64 = 1, network: SimulatedCluster.Network = .init(),
        gossipInterval: UInt64 = 200
    ) {
        self.loops = loops
        random = SeededRandomGenerator(seed: seed)
        cluster = SimulatedCluster(count, seed: seed, network: network, interval: gossipInterval, endpoints: 0)
        now = cluster.now
        cluster.onChange = { [unowned self] node, _, change in changes.append((node, change)) }
        nodes = (0..<count).map { SimulatedNode($0, in: self) }
        cluster.startAll()
    }

    func number(_ range: ClosedRange<UInt64>) -> UInt64 { range.lowerBound + random.next() % UInt64(range.count) }
    func index(below count: Int) -> Int { Int(random.next() % UInt64(count)) }
    func oneIn(_ count: Int) -> Bool { index(below: count) == 0 }

    func at(_ time: UInt64, _ event: @escaping () -> Void) { events[max(time, now + 1), default: []].append(event) }
    func after(_ delay: UInt64, _ event: @escaping () -> Void) { at(now + delay, event) }

    /// Runs until all requests have ended, and returns the violated assertions.
    func run() -> [String] {
        // Whether a request has failed too early shows only later.
        let horizon = (requests.map(\.start).max() ?? 0) + queueTimeout
        while (unfinished > 0 || now < horizon) && now < 200_000 {
            now += 1
            if unfinished > 0 { cluster.run(1) }
            if now % 1000 == 0 { for node in nodes { node.directory.handle(.tick, now: wallTime) } }
            if let due = events.removeValue(forKey: now) { for event in due { event() } }
            while !changes.isEmpty {
                for (node, change) in exchange(&changes, with: []) { nodes[node].apply(change) }
            }
        }
        events = [:]

        let byEndpoint = Dictionary(grouping: agents, by: \.endpoint)
        let found = requests.flatMap { request in
            violations(of: request, agents: byEndpoint[request.endpoint] ?? []).map { "\($0): \(request)" }
        }
        return agentViolations + found
    }

    // MARK: Faults of nodes

    func crash(_ index: Int, for duration: UInt64) {
        guard nodes[index].isUp else { return }
        cluster.kill(index)
        nodes[index].stop()
        after(duration) { [self] in
            cluster.nodes[index].truth = [:]
            nodes[index] = SimulatedNode(index, in: self)
            cluster.start(index)
        }
    }

    func drain(_ index: Int, for duration: UInt64) {
        let node = nodes[index]
        guard node.isUp, !node.isDraining else { return }
        node.isDraining = true
        cluster.hand(index, .drain)
        for tunnel in node.openTunnels { tunnel.askToMove() }
        after(2000) { [self] in
            guard node.isUp else { return }
            for tunnel in node.openTunnels { tunnel.close() }
            cluster.leave(index)
        }
        after(2500) { [self] in if node.isUp { crash(index, for: duration) } }
    }

    /// Drops all packets between these nodes and the others. Agents and clients still reach both sides.
    func partition(_ side: Set<Int>, for duration: UInt64) {
        let bit = 1 << partitions.count
        partitions.append((now..<now + duration, side))
        for index in side { cluster.nodes[index].group ^= bit }
        after(duration) { [self] in for index in side { cluster.nodes[index].group ^= bit } }
    }

    /// Its peers and its agents receive nothing from it meanwhile.
    func pause(_ index: Int, for duration: UInt64) {
        partitions.append((now..<now + duration, [index]))
        cluster.freeze(index)
        for tunnel in nodes[index].openTunnels {
            tunnel.dropPackets(for: duration, noticedAfter: timeUntilSilence(isClient: true), isNodePaused: true)
        }
        after(duration) { [self] in cluster.thaw(index) }
    }

    /// Closes all tunnels. Agents cannot connect meanwhile.
    /// - Parameter closingTime: a crashing ingress forwards nothing, and closes its connections one by one.
    func restartIngress(for duration: UInt64, closingWithin closingTime: UInt64 = 1) {
        ingressDownUntil = now + duration
        for tunnel in agents.flatMap(\.openTunnels) {
            tunnel.dropPackets(for: closingTime, noticedAfter: .max)
            after(number(1...closingTime)) { tunnel.close() }
        }
    }

    func areConnected(_ one: Int, _ other: Int, during time: Range<UInt64>? = nil) -> Bool {
        !partitions.contains {
            $0.time.overlaps(time ?? now..<now + 1) && $0.side.contains(one) != $0.side.contains(other)
        }
    }

    // MARK: The assertions

    func report(_ violation: String, of agent: SimulatedAgent) {
        agentViolations.append("\(violation): \(agent.name) of \(agent.endpoint) at \(now)")
    }

    private func violations(of request: SimulatedRequest, agents: [SimulatedAgent]) -> [String] {
        var found: [String] = []
        if request.deliveries > 1, !request.kind.isIdempotent { found.append("1: delivered twice") }
        if request.deliveries > 3, !request.hasLostPeer { found.append("1: delivered more than three times") }
        if request.usedForbiddenTunnel { found.append("1: sent through a forbidden tunnel") }

        guard request.endings.count == 1, let ending = request.endings.first else {
            return found + ["2: ended \(request.endings.count) times"]
        }
        let dialTime = UInt64(min(request.dials, agents.count + 1)) * Self.dialTimeout
        // The queue timeout does not cover the first and the last dial to each peer, a drain, or the service's time.
        let peerTime = UInt64(request.unansweredDials.count) * 2 * Self.peerDialTimeout
        let drainTime = EndpointDirectory.maxDrainTime.milliseconds
        let maxTime = queueTimeout + peerTime + drainTime + dialTime + request.stalledFor + 1_000
        if request.needlessTimeouts > 0, !request.hasLostPeer { found.append("2: waited for a known timeout") }
        if ending.time - request.start > maxTime { found.append("2: too slow") }
        if request.dials > 3 * agents.count + 3 { found.append("2: too many dials") }
        if request.attempts > 12 * nodes.count + 3 * agents.count { found.append("2: too many attempts") }

        // A body that has flowed has one chance, which must not go to an agent that is known to fail.
        let others = request.hasBodyFlowed ? agents.filter { request.metKnownFault && $0.outages.isEmpty } : agents
        if case .failed(let error) = ending.outcome, error != .timeout, request.deliveries == 0,
            !request.mayHaveBeenSeen, hadHealthyAgent(request, until: ending.time, among: others)
        {
            found.append("3: failed beside a healthy agent")
        }
        if request.usedStandby, !request.crashesService, hadPrimary(request, until: ending.time, among: agents) {
            found.append("4: sent to a standby beside a healthy primary")
        }
        if ending.outcome == .failed(.timeout), request.deliveries == 0,
            agents.flatMap(\.tunnels).contains(where: { $0.worked(during: request.start..<ending.time) })
        {
            found.append("7: timed out beside a connected agent")
        }
        return found
    }

    /// Whether all nodes on the request's way have had time to learn of a primary that worked throughout.
    private func hadPrimary(_ request: SimulatedRequest, until end: UInt64, among agents: [SimulatedAgent]) -> Bool {
        let time = request.start - Self.settlingTime..<end + 1
        let primaries = agents.filter { !$0.isStandby && !$0.isStopping && $0.mayServe(request) && $0.outages.isEmpty }
        return primaries.flatMap(\.tunnels).contains { tunnel in
            tunnel.worked(during: time) && !request.passedNodes.contains(tunnel.home)
                && request.trace.allSatisfy {
                    nodes[$0.node].startedAt <= time.lowerBound && areConnected($0.node, tunnel.home, during: time)
                }
        }
    }

    private func hadHealthyAgent(_ request: SimulatedRequest, until end: UInt64, among agents: [SimulatedAgent]) -> Bool
    {
        // The entry node retries a body that has not flowed.
        let passed = request.hasBodyFlowed ? request.passedNodes : []

        func wasReachable(_ time: Range<UInt64>) -> Bool {
            agents.contains { agent in
                agent.mayServe(request) && !agent.outages.contains { $0.time.overlaps(time) }
                    && agent.tunnels.contains {
                        $0.worked(during: time) && areConnected($0.home, request.entry, during: time)
                            && !passed.contains($0.home) && !request.undiscoverableNodes.contains($0.home)
                    }
            }
        }

        guard !request.metRefusalOfPeer else { return false }
        // A node that reaches none of its seeds knows no peer, and can only wait.
        if request.endedBeforeJoin, request.duration >= queueTimeout { return false }
        let start = request.start
        if wasReachable(start - Self.settlingTime..<end + 1) { return true }
        // The endpoint has worked a moment ago, and is back well within the queue timeout.
        guard !request.hasBodyFlowed else { return false }
        let before = start - min(start, Self.settlingTime + 2000)..<start - 2000
        return !request.metFinalReason && request.entryUpSince <= before.lowerBound && wasReachable(before)
            && wasReachable(start + 3000..<max(end, start + queueTimeout))
    }
}

/// One run of a node's process.
final class SimulatedNode {
    unowned let simulation: RequestSimulation
    let index: Int
    let id: String
    let startedAt: UInt64
    var table = UpstreamTable()
    var directory: EndpointDirectory
    var tunnels: [TunnelID: SimulatedTunnel] = [:]
    /// They may still be in the table.
    var closedTunnels: [SimulatedTunnel] = []
    var hops: [SimulatedHop] = []
    var isUp = true
    var isDraining = false
    private var suspectedAt: [String: UInt64] = [:]
    private var announced: [String: Set<EndpointGossipAttribute>] = [:]

    init(_ index: Int, in simulation: RequestSimulation) {
        self.simulation = simulation
        self.index = index
        id = "node-\(index)"
        startedAt = simulation.now
        directory = EndpointDirectory(localID: id)
    }

    var openTunnels: [SimulatedTunnel] { tunnels.values.sorted { $0.id.session < $1.id.session } }
    var isJoining: Bool {
        simulation.nodes.count > 1 && simulation.cluster.nodes[index].gossip?.isJoined != true
    }
    /// After a restart, a node gets agents only once it has joined.
    var isReady: Bool { isUp && !isDraining && (simulation.cluster.nodes[index].life == 1 || !isJoining) }
    private var view: ClusterView { simulation.cluster.nodes[index].view }

    /// If a node restarts together with all seeds that it reaches, they join each other. None of them knows the nodes
    /// outside the seed list until those nodes make contact.
    var undiscoverableNodes: Set<Int> {
        let members = simulation.cluster.nodes
        let seeds = members.indices.filter { members[index].seeds.contains(members[$0].address) }
        let haveRestarted = (seeds + [index]).filter { simulation.areConnected($0, index) }.allSatisfy {
            simulation.now - simulation.nodes[$0].startedAt < RequestSimulation.settlingTime
        }
        guard haveRestarted, !isJoining else { return [] }

        return Set(members.indices.filter { !seeds.contains($0) && view.node(members[$0].id) == nil })
    }

    func stop() {
        isUp = false
        for hop in hops { hop.nodeDidStop() }
        for tunnel in openTunnels { tunnel.close() }
    }

    func tunnelsDidChange(of endpoint: String) {
        wake(endpoint)
        // Gossip has a loop of its own.
        simulation.after(5) { [self] in
            guard isUp, simulation.unfinished > 0 else { return }
            let count = table.listenerCount(endpoint)
            if count == 0 { simulation.cluster.set(index, endpoint, 0) }
            // A set of several marks has another order in each process, so a seed would not repeat the run.
            let marks = table.marks(of: endpoint)
            for mark in [EndpointGossipAttribute.unhealthy, .draining, .standby, .stopping, .returning] {
                let others = announced[endpoint, default: []].subtracting([mark])
                announced[endpoint] = others.union(marks.intersection([mark]))
                simulation.cluster.hand(index, .marks(endpoint: endpoint, announced[endpoint] ?? []))
            }
            simulation.cluster.set(index, endpoint, count)
            simulation.cluster.hand(index, .announce)
        }
    }

    func apply(_ change: ClusterChange) {
        switch change {
        case .endpoint(let node, let endpoint, let count):
            directory.handle(.tunnels(node: node, endpoint: endpoint, count: count), now: simulation.wallTime)
            wake(endpoint)
        case .mark(let node, let endpoint, let mark, let isSet):
            directory.handle(.mark(node: node, endpoint: endpoint, mark, isSet: isSet), now: simulation.wallTime)
            wake(endpoint)
        default:
            let members = view.nodes.map { PeerMembershipTracker.Member(id: $0.id, status: $0.status, address: $0.id) }
            directory.handle(.members(members), now: simulation.wallTime)
            if case .status(let node, let status) = change { peerDidChange(node, status: status) }
            wake(nil)
        }
    }

    /// The counterpart of `SilentPeerReaper`.
    private func peerDidChange(_ peer: String, status: NodeStatus) {
        suspectedAt[peer] = status == .unreachable ? simulation.now : nil
        guard let since = suspectedAt[peer] else { return }
        for hop in hops { hop.retryIfSafe(on: peer) }
        simulation.after(FailoverTiming.refutationTime.milliseconds) { [self] in
            if suspectedAt[peer] == since { for hop in hops { hop.giveUp(on: peer) } }
        }
    }

    private func wake(_ endpoint: String?) {
        for hop in hops where endpoint == nil || hop.request.endpoint == endpoint { hop.wake() }
    }
}

extension SimulatedNode: UpstreamSource {
    private var queueTimeout: TimeAmount { .milliseconds(simulation.queueTimeout) }

    func lookUp(_ query: UpstreamQuery, isFirstAttempt: Bool) -> UpstreamLookup {
        // Other loops go on between two lookups.
        defer { for tunnel in exchange(&closedTunnels, with: []) { tunnel.leaveTable() } }

        var candidates = UpstreamCandidates()
        candidates.queueTimeout = queueTimeout
        candidates.balancesAcrossCluster = simulation.balancesAcrossCluster
        if let id = table.lookUp(query, isFirstAttempt: isFirstAttempt, into: &candidates) { return .healthyTunnel(id) }
        view.addPeers(for: query, except: [], to: &candidates)
        candidates.random = simulation.random.next()
        return .candidates(candidates)
    }

    func countSelection(of tunnel: TunnelID) { table.countSelection(of: tunnel) }

    func absenceError(for query: UpstreamQuery, excluding peers: [String]) -> ProxyError { .noUpstreams }

    func reconnectWindow(for query: UpstreamQuery) -> TimeAmount {
        if isJoining || view.isServed(query.endpoint) { return queueTimeout }
        return directory.reconnectWindow(of: query.endpoint, timeout: queueTimeout, now: simulation.wallTime)
    }

    func drainTime(for query: UpstreamQuery, inLast time: TimeAmount) -> TimeAmount {
        directory.drainTime(of: query.endpoint, since: simulation.wallTime - time, now: simulation.wallTime)
    }
}
