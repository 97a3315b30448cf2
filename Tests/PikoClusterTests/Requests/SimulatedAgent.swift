// SPDX-License-Identifier: MIT
// The models of an agent, its service and its tunnels.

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
    /// Whether its process has lost a tunnel.
    fileprivate var isReturning = false
    /// The nodes that it dials. Behind a load balancer (nil), it has tunnels to any two.
    var homes: [Int]?
    /// Including the closed ones.
    private(set) var tunnels: [SimulatedTunnel] = []
    var outages: [(time: Range<UInt64>, fault: ServiceFault)] = []
    /// nil while it does not run.
    private(set) var process: AgentDigest?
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
        isReturning = false
        isServiceDown = false
        failing = nil
        // Other clients have used the service.
        if fault == nil { _ = tracker.recordSuccessfulConnect(at: simulation.deadline) }
        connect()
        return self
    }

    func kill() {
        process = nil
        for tunnel in openTunnels { tunnel.close() }
    }

    /// It serves until it is killed.
    func announceStop() {
        isStopping = true
        for tunnel in openTunnels { tunnel.transmit { tunnel.publish() } }
    }

    func connect() {
        guard simulation.now >= simulation.ingressDownUntil else {
            return simulation.after(simulation.number(1...1500)) { self.connect() }
        }
        let wanted = homes?.count ?? min(2, simulation.nodes.count)
        while process != nil, openTunnels.count < wanted {
            let taken = openTunnels.map(\.home)
            let free = simulation.nodes.filter {
                $0.isReady && !taken.contains($0.index) && homes?.contains($0.index) != false
            }
            guard !free.isEmpty else { return simulation.after(500) { self.connect() } }

            let tunnel = SimulatedTunnel(of: self, to: free[simulation.index(below: free.count)])
            tunnels.append(tunnel)
            tunnel.receive(isServiceDown ? .began(secondsAgo: .max) : nil, dialHealth: tracker.dialHealth)
        }
    }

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
                tunnel.transmit { [report] in tunnel.receive(report, dialHealth: health) }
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

final class SimulatedTunnel {
    private unowned let simulation: RequestSimulation
    unowned let agent: SimulatedAgent
    let id: TunnelID
    let home: Int
    private(set) var isOpen = true
    /// The node has noticed that packets are lost.
    private(set) var isSilent = false
    private weak var node: SimulatedNode?
    private let latency: UInt64
    private var lifetime: Range<UInt64>
    private var stalls: [Range<UInt64>] = []
    private var dialHealth = ServiceHealth.healthy
    private var hasOutage = false
    private var restartEnd: UInt64 = 0
    private var holdEnd: UInt64 = 0

    init(of agent: SimulatedAgent, to node: SimulatedNode) {
        simulation = agent.simulation
        self.agent = agent
        self.node = node
        simulation.lastSession += 1
        id = TunnelID(loop: simulation.index(below: simulation.loops), session: simulation.lastSession)
        home = node.index
        latency = simulation.number(1...50)
        lifetime = simulation.now..<UInt64.max
        node.tunnels[id] = self
        var identity = FleetAgent(
            id: "\(agent.process?.value ?? 0)", label: .init(name: agent.name, tenant: "acme", address: "192.0.2.1"))
        identity.revocableNames = [PrincipalName(agent.name)]
        identity.tokenIDs = ["token-\(agent.name)"]
        node.directory.handle(.tunnelOpened(id, endpoint: agent.endpoint, agent: identity), now: simulation.wallTime)
        if agent.isReturning { holdIfStandby() }
    }

    /// The counterpart of `StandbyHold`.
    private func holdIfStandby() {
        guard agent.isStandby, node?.directory.expectsPrimary(of: agent.endpoint, now: simulation.wallTime) == true
        else { return }
        holdEnd = simulation.now + RequestSimulation.standbyHold
        simulation.at(holdEnd) { self.publish() }
    }

    var isRestarting: Bool { simulation.now < restartEnd }
    var stallLeft: UInt64 { max(stalls.last?.upperBound ?? 0, simulation.now) - simulation.now }

    func worked(during time: Range<UInt64>) -> Bool {
        time.clamped(to: lifetime) == time && !stalls.contains { $0.overlaps(time) }
    }

    /// In either direction, and in order.
    func transmit(_ arrival: @escaping () -> Void) {
        simulation.after(stallLeft + latency) { if self.isOpen { arrival() } }
    }

    func receive(_ outage: ServiceOutageReport?, dialHealth: ServiceHealth) {
        self.dialHealth = dialHealth
        if let outage {
            hasOutage = outage != .ended
            let wait = outage.remainingQueueTime(timeout: .milliseconds(RequestSimulation.queueTimeout))
            restartEnd = simulation.now + wait.milliseconds
            if isRestarting { simulation.at(restartEnd) { self.publish() } }
        }
        publish()
    }

    func dropPackets(for duration: UInt64, noticedAfter delay: UInt64) {
        guard isOpen, stallLeft == 0, !isSilent else { return }
        stalls.append(simulation.now..<simulation.now + duration)
        guard delay < duration else { return }

        simulation.after(delay) { [self] in
            isSilent = true
            publish()
            for hop in node?.hops ?? [] { hop.tunnelDidFallSilent(self) }
        }
        simulation.after(duration) { [self] in
            isSilent = false
            holdIfStandby()
            publish()
        }
    }

    func close() {
        guard isOpen else { return }
        isOpen = false
        agent.isReturning = true
        lifetime = lifetime.lowerBound..<simulation.now
        for hop in node?.hops ?? [] { hop.tunnelDidClose(self) }
        // It leaves the table one loop iteration after its streams have ended.
        simulation.after(1) { self.publish() }
        simulation.after(simulation.number(50...1000)) { self.agent.connect() }
    }

    fileprivate func publish() {
        guard let node, node.isUp else { return }
        if !isOpen { node.tunnels[id] = nil }
        if isOpen, !isSilent {
            var condition = TunnelCondition(isStandby: agent.isStandby, health: dialHealth)
            var events: [TunnelCondition.Event] = []
            let outage = ServiceOutageReport.began(secondsAgo: isRestarting ? 0 : .max)
            if hasOutage { events.append(.notice(.outage(outage), queueTimeout: .seconds(10))) }
            if simulation.now < holdEnd { events.append(.standbyReturned(requestTimeout: .zero)) }
            if agent.isStopping { events.append(.notice(.health(.stopping), queueTimeout: .zero)) }
            for event in events { _ = condition.handle(event, now: simulation.deadline) }
            if node.table.update(id, to: condition) == nil {
                node.table.add(
                    id, endpoint: agent.endpoint, service: agent.speaks, digest: agent.process, condition: condition)
            }
        } else {
            node.table.remove(id)
        }

        let state: TunnelState = !isOpen ? .closed(.broken) : isSilent ? .silent : .serving(.healthy)
        node.directory.handle(.tunnelChanged(id, endpoint: agent.endpoint, state), now: simulation.wallTime)
        node.tunnelsDidChange(of: agent.endpoint)
    }
}
