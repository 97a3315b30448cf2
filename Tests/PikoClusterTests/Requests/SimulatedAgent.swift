// SPDX-License-Identifier: MIT
// The shells around an agent's `TunnelPlan` and a node's `TunnelCondition`, and the models of a service and a network.

import CUV

@testable import PikoClient
@testable import PikoCore
@testable import PikoDirectory

final class SimulatedAgent {
    enum ServiceFault { case refuses, dropsPackets }

    unowned let simulation: RequestSimulation
    let endpoint: String
    /// The subject of its token.
    let name: String
    let speaks: ServiceProtocol
    var allowsClients = true
    var isStandby = false
    private(set) var isStopping = false
    /// The nodes that it dials. Behind a load balancer (nil), it has tunnels to any two.
    var homes: [Int]?
    /// Including the closed ones.
    private(set) var tunnels: [SimulatedTunnel] = []
    var outages: [(time: Range<UInt64>, fault: ServiceFault)] = []
    /// nil while it does not run.
    private(set) var process: AgentDigest?
    private var plan = TunnelPlan(wanted: 1)
    private var timerNumber = 0
    private var visited: Set<String> = []
    private var rotation = 0
    private var tracker = OutageTracker()
    private var isServiceDown = false
    private var probeNumber = 0
    /// The dials since the last success have all failed in this way.
    private var failing: (fault: ServiceFault, since: UInt64)?

    init(
        of endpoint: String = "web", speaks: ServiceProtocol = .http, at homes: [Int]? = nil,
        in simulation: RequestSimulation
    ) {
        self.simulation = simulation
        self.endpoint = endpoint
        self.speaks = speaks
        self.homes = homes
        name = "till-\(simulation.agents.count)"
        simulation.agents.append(self)
    }

    var openTunnels: [SimulatedTunnel] { tunnels.filter(\.isOpen) }

    /// The fault that all nodes have had time to learn of.
    var knownFault: ServiceFault? {
        guard let failing, simulation.now - failing.since > RequestSimulation.settlingTime else { return nil }
        let lately = simulation.now - RequestSimulation.settlingTime..<simulation.now + 1
        return openTunnels.allSatisfy { $0.worked(during: lately) } ? failing.fault : nil
    }

    func mayServe(_ request: SimulatedRequest) -> Bool { allowsClients && speaks == request.kind.speaks }

    @discardableResult
    func start() -> Self {
        guard process == nil else { return self }
        process = AgentDigest(value: UInt32(truncatingIfNeeded: simulation.random.next()))
        tracker = OutageTracker()
        isStopping = false
        visited = []
        isServiceDown = false
        failing = nil
        // Other clients have used the service.
        if fault == nil { _ = tracker.recordSuccessfulConnect(at: simulation.deadline) }
        plan = TunnelPlan(wanted: homes?.count ?? 2)
        plan.isInUse = true
        rotation = simulation.index(below: simulation.nodes.count)
        take(.started)
        return self
    }

    func kill() {
        process = nil
        timerNumber += 1
        for tunnel in openTunnels { tunnel.close() }
    }

    /// It serves until it is killed.
    func announceStop() {
        isStopping = true
        for tunnel in openTunnels { tunnel.send(.health(.stopping)) }
    }

    // MARK: The counterpart of `UpstreamTunnels`

    fileprivate func take(_ event: TunnelPlan.Event) {
        guard process != nil else { return }
        let random = Double(simulation.number(0...1000)) / 1000
        for directive in plan.handle(event, now: simulation.deadline, random: random) {
            switch directive {
            case .dial: dialNode()
            case .rest: timerNumber += 1
            case .wait(let delay):
                timerNumber += 1
                simulation.after(delay.milliseconds) { [self, number = timerNumber] in
                    if number == timerNumber { take(.due) }
                }
            case .release(let number):
                simulation.after(FailoverTiming.gossipSpread.milliseconds) { [self] in
                    take(.tunnel(number, .goAwayWasSent))
                    tunnels[Int(number)].send(.goingAway)
                }
            }
        }

        let serving = openTunnels.filter(isServing).map(\.home)
        if Set(serving).count < serving.count { simulation.report("5: two tunnels to one node", of: self) }
    }

    private func isServing(_ tunnel: SimulatedTunnel) -> Bool { plan[tunnel.number]?.isServing == true }

    fileprivate func noticeSilence(of tunnel: SimulatedTunnel, until end: UInt64) {
        tunnel.mayReturn = isServing(tunnel)
        take(.tunnel(tunnel.number, .fellSilent))
        simulation.at(end) { [self] in
            guard tunnel.isOpen else { return }
            take(.tunnel(tunnel.number, .nodeResponded))
            if tunnel.mayReturn, plan.servingCount == 0 { simulation.report("6: gave up its tunnel", of: self) }
        }
    }

    private func dialNode() {
        for tunnel in openTunnels { tunnel.mayReturn = false }
        let nodes = simulation.nodes.filter { $0.isReady && homes?.contains($0.index) != false }
        guard simulation.now >= simulation.ingressDownUntil, !nodes.isEmpty else { return finishDial { .failed } }

        // The load balancer rotates, but it has other clients, too.
        rotation += simulation.oneIn(4) ? simulation.index(below: nodes.count) : 1
        let node = nodes[rotation % nodes.count]
        let connected = plan.connectedNodes
        let stall = openTunnels.filter { $0.home == node.index }.map(\.stallLeft).max() ?? 0
        guard stall > 0 else { return arrive(at: node, connected: connected, latency: 1) }
        guard stall < RequestSimulation.dialTimeout else {
            return finishDial(after: RequestSimulation.dialTimeout) { .failed }
        }

        // When the path returns, the dial and the tunnel retransmit at different times.
        simulation.after(max(stall, 100) - 100 + simulation.number(0...200)) { [self, dialer = process] in
            if process == dialer { arrive(at: node, connected: connected, latency: simulation.number(1...200)) }
        }
    }

    private func arrive(at node: SimulatedNode, connected: [String], latency: UInt64) {
        guard node.isReady else { return finishDial { .failed } }
        let answer = AnsweringNode(id: node.id, nodes: simulation.nodes.count(where: \.isUp))
        let former = openTunnels.last { $0.home == node.index && $0.condition.isSelectable }
        if former != nil, connected.contains(node.id) {
            return finishDial(after: latency) { .alreadyConnected(answer) }
        }

        let condition = TunnelCondition(
            isStandby: isStandby, health: tracker.dialHealth == .healthy ? .healthy : .unchecked)
        let tunnel = SimulatedTunnel(
            of: self, to: node, condition: condition, isReturning: !visited.isSubset(of: connected))
        tunnels.append(tunnel)
        former?.wasReplaced()

        finishDial(after: latency) { [self] in
            guard tunnel.isOpen else { return .failed }
            for tunnel in openTunnels { tunnel.mayReturn = false }
            visited.insert(node.id)
            tunnel.send(.health(tracker.dialHealth))
            if isStopping { tunnel.send(.health(.stopping)) }
            if isServiceDown { tunnel.send(.outage(.began(secondsAgo: .max))) }
            return .connected(tunnel.number, answer)
        }
    }

    private func finishDial(after delay: UInt64 = 1, _ result: @escaping () -> TunnelPlan.Event) {
        simulation.after(delay) { [self, dialer = process] in if process == dialer { take(result()) } }
    }

    // MARK: The service

    private var fault: ServiceFault? { outages.first { $0.time.contains(simulation.now) }?.fault }

    /// Reports the result to the nodes first, as `OutageMonitor` does.
    func dial(isProbe: Bool = false, then completion: @escaping (ServiceFault?) -> Void) {
        let fault = fault
        let timeout = isProbe ? 2000 : RequestSimulation.dialTimeout
        simulation.after(fault == .dropsPackets ? timeout : 1) { [self, dialler = process] in
            guard process != nil, process == dialler else { return }
            if failing?.fault != fault { failing = fault.map { ($0, simulation.now) } }
            let healthBefore = tracker.dialHealth
            var report: ServiceOutageReport?
            switch fault {
            case nil: report = tracker.recordSuccessfulConnect(at: simulation.deadline)
            case .refuses: report = tracker.recordFailedConnect(isProbe: isProbe, at: simulation.deadline)
            case .dropsPackets: tracker.recordDialTimeout()
            }
            if let report { isServiceDown = report != .ended }

            let health = tracker.dialHealth
            let hasChanged = report != nil || health != healthBefore
            for tunnel in hasChanged ? openTunnels : [] {
                if let report { tunnel.send(.outage(report)) }
                tunnel.send(.health(health))
            }
            if hasChanged || isProbe { scheduleProbe() }
            completion(fault)
        }
    }

    private func scheduleProbe() {
        probeNumber += 1
        guard let delay = tracker.probeDelay(at: simulation.deadline) else { return }
        simulation.after(delay.milliseconds) { [self, number = probeNumber] in
            if number == probeNumber { dial(isProbe: true) { _ in } }
        }
    }
}

extension RequestSimulation {
    /// Runs the engine's liveness machine on a path that fails at a random moment between two pings.
    func timeUntilSilence(isClient: Bool) -> UInt64 {
        let interval = (isClient ? FailoverTiming.clientPingInterval : FailoverTiming.serverPingInterval).milliseconds
        let timing = cuv_liveness_timing(
            interval_ms: interval, timeout_ms: FailoverTiming.pingTimeout.milliseconds, lost_ms: 60_000, latest_ms: 0,
            looks_twice: true)
        var liveness = cuv_liveness()

        while true {
            let time = cuv_liveness_due_ms(&liveness, timing)
            let action = cuv_liveness_look(&liveness, timing, cuv_delivery(), time)
            if action == CUV_LIVENESS_PING { cuv_liveness_asked(&liveness, 0, 0, time) }
            if action == CUV_LIVENESS_FALL_SILENT { return time - number(0...interval) }
        }
    }
}

final class SimulatedTunnel {
    private unowned let simulation: RequestSimulation
    unowned let agent: SimulatedAgent
    let id: TunnelID
    let number: UInt32
    let home: Int
    private(set) var isOpen = true
    private(set) var condition: TunnelCondition
    /// It served until it fell silent, and no dial has begun or succeeded since.
    fileprivate var mayReturn = false
    private weak var node: SimulatedNode?
    private let latency: UInt64
    private var lifetime: Range<UInt64>
    private var stalls: [Range<UInt64>] = []
    private var armedAt: Deadline?
    private var liveness = cuv_liveness()
    private var awaitingPing: [() -> Void] = []

    init(of agent: SimulatedAgent, to node: SimulatedNode, condition: TunnelCondition, isReturning: Bool) {
        simulation = agent.simulation
        self.agent = agent
        self.node = node
        self.condition = condition
        simulation.lastSession += 1
        id = TunnelID(loop: simulation.index(below: simulation.loops), session: simulation.lastSession)
        number = UInt32(agent.tunnels.count)
        home = node.index
        latency = simulation.number(1...50)
        lifetime = simulation.now..<UInt64.max
        cuv_liveness_used(&liveness, simulation.now + (condition.needsFirstPing ? UInt64(Int32.max) : 0))
        node.tunnels[id] = self
        var identity = FleetAgent(
            id: "\(agent.process?.value ?? 0)", label: .init(name: agent.name, tenant: "acme", address: "192.0.2.1"))
        identity.revocableNames = [PrincipalName(agent.name)]
        identity.tokenIDs = ["token-\(agent.name)"]
        node.directory.handle(.tunnelOpened(id, endpoint: agent.endpoint, agent: identity), now: simulation.wallTime)
        if isReturning { holdIfStandby() }
        list()
    }

    // MARK: The network

    var stallLeft: UInt64 { max(stalls.last?.upperBound ?? 0, simulation.now) - simulation.now }

    func worked(during time: Range<UInt64>) -> Bool {
        time.clamped(to: lifetime) == time && !stalls.contains { $0.overlaps(time) }
    }

    /// In either direction, and in order.
    func transmit(_ arrival: @escaping () -> Void) {
        simulation.after(stallLeft + latency) { if self.isOpen { arrival() } }
    }

    fileprivate func send(_ notice: TunnelNotice) {
        transmit { [self] in update(.notice(notice, queueTimeout: .milliseconds(simulation.queueTimeout))) }
    }

    func askToMove() { transmit { [self] in agent.take(.tunnel(number, .toldToGo(nodeLeaves: true))) } }

    /// - Parameter isNodePaused: only the agent notices.
    func dropPackets(for duration: UInt64, noticedAfter delay: UInt64, isNodePaused: Bool = false) {
        guard isOpen, stallLeft == 0, !condition.isSilent else { return }
        let end = simulation.now + duration
        stalls.append(simulation.now..<end)
        guard delay < duration else { return }

        simulation.after(delay) { [self] in if isOpen { agent.noticeSilence(of: self, until: end) } }
        guard !isNodePaused else { return }
        simulation.after(delay) { [self] in
            update(.silenceChanged(isSilent: true))
            for hop in node?.hops ?? [] { hop.tunnelDidFallSilent(self) }
            pingDidEnd()
        }
        simulation.at(end) { [self] in
            holdIfStandby()
            update(.silenceChanged(isSilent: false))
        }
    }

    /// Returns false if a stream can open now.
    func awaitsAnswer(then resume: @escaping () -> Void) -> Bool {
        let watchedTime = UInt32(FailoverTiming.clientPingInterval.milliseconds)
        guard simulation.pingsIdleTunnels, !cuv_liveness_is_watched(&liveness, watchedTime, simulation.now), !isInUse
        else {
            cuv_liveness_used(&liveness, simulation.now)
            return false
        }
        awaitingPing.append(resume)
        transmit { self.transmit { self.pingDidEnd() } }
        return true
    }

    private func pingDidEnd() {
        cuv_liveness_used(&liveness, simulation.now)
        for resume in exchange(&awaitingPing, with: []) { resume() }
    }

    private var isInUse: Bool { node?.hops.contains { $0.uses(self) } == true }

    func close() {
        guard isOpen else { return }
        isOpen = false
        lifetime = lifetime.clamped(to: 0..<simulation.now)
        node?.closedTunnels.append(self)
        for hop in node?.hops ?? [] { hop.tunnelDidClose(self) }
        pingDidEnd()
        agent.take(.ended(number))
        // It leaves the table one loop iteration after its streams have ended.
        simulation.after(1) { self.leaveTable() }
    }

    private func closeWhenIdle() {
        if isInUse { simulation.after(100) { self.closeWhenIdle() } } else { close() }
    }

    // MARK: The counterpart of `ServerTunnel`

    fileprivate func wasReplaced() { update(.retired) }

    private func holdIfStandby() {
        guard condition.isStandby, node?.directory.expectsPrimary(of: agent.endpoint, now: simulation.wallTime) == true
        else { return }
        update(.standbyReturned(requestTimeout: .milliseconds(simulation.requestTimeout)))
    }

    private func update(_ event: TunnelCondition.Event) {
        guard isOpen, let node else { return }
        let before = condition
        let hasChanged = condition.handle(event, now: simulation.deadline)
        if let deadline = condition.nextDeadline, exchange(&armedAt, with: deadline) != deadline {
            simulation.at(deadline.uptime.milliseconds) { self.update(.deadlinePassed) }
        }

        guard hasChanged else { return }
        if condition.isSelectable, !before.isSelectable { list() } else { node.table.update(id, to: condition) }
        let state: TunnelState = condition.isRetired ? .draining(nil) : .serving(condition.reportedHealth)
        publish(condition.isSilent ? .silent : state)

        guard condition.isRetired, !before.isRetired else { return }
        lifetime = lifetime.clamped(to: 0..<simulation.now)
        closeWhenIdle()
    }

    private func list() {
        node?.table.add(
            id, endpoint: agent.endpoint, service: agent.speaks, digest: agent.process, condition: condition)
        node?.tunnelsDidChange(of: agent.endpoint)
    }

    func leaveTable() {
        guard let node, node.isUp, node.tunnels.removeValue(forKey: id) != nil else { return }
        node.table.remove(id)
        publish(.closed(.broken))
    }

    private func publish(_ state: TunnelState) {
        node?.directory.handle(.tunnelChanged(id, endpoint: agent.endpoint, state), now: simulation.wallTime)
        node?.tunnelsDidChange(of: agent.endpoint)
    }
}
