// SPDX-License-Identifier: MIT
// Random histories of three nodes and two agents, in virtual time.

import TestSupport
import Testing

@testable import PikoCore
@testable import PikoDirectory

private struct History {
    struct Agent {
        var process = 0
        var listeners: [String: ServiceHealth]
        /// Empty while it is down.
        var nodes: [Int] = []
    }

    struct Announcement: Equatable {
        var tunnels = 0
        var marks: Set<EndpointGossipAttribute> = []
        var departure: String?
    }

    static let ids = ["a", "b", "c"]
    static let endpoints = ["db", "shared", "web"]

    var random: SeededRandomGenerator
    var now = WallTime(unixSeconds: 1_000_000)
    var nodes = History.ids.map { EndpointDirectory(localID: $0) }
    var agents = [
        Agent(listeners: ["db": .healthy, "shared": .healthy]),
        Agent(listeners: ["web": .healthy, "shared": .healthy]),
    ]
    /// What gossip has delivered, by receiver, sender and endpoint.
    var delivered = [Announcement](repeating: Announcement(), count: 27)
    /// The departures that each node publishes, by endpoint.
    var published = [[String: String]](repeating: [:], count: 3)
    var down: (node: Int, status: NodeStatus)?
    var isolated: Int?
    var alarms = 0
    /// The endpoints whose last agent has left without giving them up.
    var offline: Set<String> = []
    var steps: [String] = []

    init(seed: UInt64) {
        random = SeededRandomGenerator(seed: seed)
        updateMembers()
        for agent in agents.indices { start(agent) }
        gossip()
    }

    var running: [Int] { nodes.indices.filter { $0 != down?.node } }
    mutating func pick(_ count: Int) -> Int { Int.random(in: 0..<count, using: &random) }

    func reaches(_ one: Int, _ other: Int) -> Bool {
        other != down?.node && (one == other || one != isolated && other != isolated)
    }

    // MARK: Gossip

    mutating func updateMembers() {
        for node in running {
            let members = nodes.indices.map { other -> PeerMembershipTracker.Member in
                var status: NodeStatus = reaches(node, other) ? .active : .unreachable
                if let down, down.node == other { status = down.status }
                return PeerMembershipTracker.Member(id: Self.ids[other], status: status, address: Self.ids[other])
            }
            nodes[node].handle(.members(members), now: now)
        }
    }

    /// One second passes. The nodes send in a random order.
    mutating func gossip() {
        now = now + .seconds(1)
        for sender in running.shuffled(using: &random) {
            let receivers = running.filter { reaches($0, sender) }
            for index in Self.endpoints.indices { announce(index, from: sender, to: receivers) }
            for case .publish(let endpoint, let text) in nodes[sender].handle(.tick, now: now) {
                published[sender][endpoint] = text
                announce(Self.endpoints.firstIndex(of: endpoint) ?? 0, from: sender, to: receivers)
            }
            let report = nodes[sender].makeGossipReport(now: now).withoutOutages
            for receiver in receivers where receiver != sender {
                nodes[receiver].handle(.peerReport(node: Self.ids[sender], report, lead: .zero), now: now)
            }
        }
        for node in running {
            alarms += nodes[node].outages.values.count { now - $0.time >= $0.cause.grace }
            if nodes[node].peers.isPartitioned(at: now) { alarms += 1 }
        }
    }

    mutating func announce(_ index: Int, from sender: Int, to receivers: [Int]) {
        let endpoint = Self.endpoints[index]
        let count = agents.count { $0.nodes.contains(sender) && $0.listeners[endpoint] != nil }
        let new = Announcement(
            tunnels: count, marks: nodes[sender].localGossipAttributes(of: endpoint),
            departure: published[sender][endpoint])
        for receiver in receivers {
            let old = exchange(&delivered[receiver * 9 + sender * 3 + index], with: new)
            guard old != new else { continue }
            let id = Self.ids[sender]
            var events: [EndpointDirectory.Event] = old.marks.symmetricDifference(new.marks).sorted {
                $0.text < $1.text
            }.map {
                .mark(node: id, endpoint: endpoint, $0, isSet: new.marks.contains($0))
            }
            events.append(.tunnels(node: id, endpoint: endpoint, count: count))
            if receiver != sender, old.departure != new.departure {
                events.append(.departure(node: id, endpoint: endpoint, new.departure))
            }
            for event in events.shuffled(using: &random) { nodes[receiver].handle(event, now: now) }
        }
    }

    // MARK: Agents

    mutating func set(_ state: TunnelState, of agent: Int, _ endpoint: String, on node: Int, opens: Bool = false) {
        let id = TunnelID(loop: 0, session: UInt64(agent))
        if opens {
            var description = FleetAgent(id: "\(agent).\(agents[agent].process)")
            description.name = "agent-\(agent)"
            nodes[node].handle(.tunnelOpened(id, endpoint: endpoint, agent: description), now: now)
        }
        nodes[node].handle(.tunnelChanged(id, endpoint: endpoint, state), now: now)
    }

    mutating func connect(_ agent: Int, to node: Int) {
        guard !agents[agent].nodes.contains(node) else { return }
        agents[agent].nodes.append(node)
        for (name, health) in agents[agent].listeners { set(.serving(health), of: agent, name, on: node, opens: true) }
    }

    mutating func disconnect(_ agent: Int, from node: Int, cause: AgentDeparture.Cause?) {
        agents[agent].nodes.removeAll { $0 == node }
        for name in agents[agent].listeners.keys {
            if cause == .silent { set(.silent, of: agent, name, on: node) }
            set(.closed(cause), of: agent, name, on: node)
        }
    }

    mutating func start(_ agent: Int) {
        agents[agent].process += 1
        for _ in 0..<2 { connect(agent, to: pick(3)) }
    }

    mutating func stop(_ agent: Int, cause: AgentDeparture.Cause) {
        if !agents[agent].nodes.isEmpty { offline.formUnion(agents[agent].listeners.keys) }
        for node in agents[agent].nodes { disconnect(agent, from: node, cause: cause) }
    }

    /// - Parameter health: nil removes the listener.
    mutating func reload(_ agent: Int, health: ServiceHealth?) {
        let name = Self.endpoints[pick(3)]
        let isNew = agents[agent].listeners[name] == nil
        guard !agents[agent].nodes.isEmpty, health != nil || !isNew else { return }
        agents[agent].listeners[name] = health
        offline.remove(name)
        let state = health.map(TunnelState.serving) ?? .closed(.withdrawn)
        for node in agents[agent].nodes { set(state, of: agent, name, on: node, opens: isNew) }
    }

    // MARK: Steps

    /// - Parameter victim: an agent that loses power in the same moment.
    mutating func restartNode(isPlanned: Bool, victim: Int? = nil) {
        // What only one side of a partition knows would be lost with its node.
        if isolated != nil { settle() }
        let node = pick(3)
        if let victim { stop(victim, cause: .silent) }
        let moving = agents.indices.filter { agents[$0].nodes.contains(node) }
        for agent in moving {
            if isPlanned { connect(agent, to: (node + 1) % 3) }
            disconnect(agent, from: node, cause: nil)
        }
        down = (node, isPlanned ? .left : .unreachable)
        updateMembers()
        gossip()

        for agent in moving { connect(agent, to: (node + 1) % 3) }
        nodes[node] = EndpointDirectory(localID: Self.ids[node])
        published[node] = [:]
        for index in 0..<9 { delivered[node * 9 + index] = Announcement() }
        down = nil
        updateMembers()
    }

    mutating func step(isPlanned: Bool) {
        let agent = pick(2)
        let kind = pick(isPlanned ? 5 : 11)
        steps.append("\(kind)/\(agent)")
        now = now + .seconds([4, 15, 90][pick(3)])
        gossip()

        switch kind {
        case 0: restartNode(isPlanned: true)
        case 1:
            stop(agent, cause: .stopped)
            gossip()
            start(agent)
        case 2: reload(agent, health: nil)
        case 3: reload(agent, health: .healthy)
        case 4: reload(agent, health: .disabled)
        case 5: reload(agent, health: .refuses)
        case 6: stop(agent, cause: pick(2) == 0 ? .silent : .broken)
        case 7: restartNode(isPlanned: false)
        case 8: restartNode(isPlanned: false, victim: agent)
        default:
            isolated = isolated == nil ? pick(3) : nil
            updateMembers()
        }
        gossip()
    }

    mutating func settle() {
        isolated = nil
        updateMembers()
        // The last node waits four seconds for the others to publish.
        for _ in 0..<7 { gossip() }
    }

    func trueState(of endpoint: String) -> EndpointState? {
        let services = agents.filter { !$0.nodes.isEmpty }.compactMap { $0.listeners[endpoint] }
        if services.isEmpty { return offline.contains(endpoint) ? .offline : nil }
        if services.contains(.refuses) { return services.contains(.healthy) ? .degraded : .serviceDown }
        return services.contains(.healthy) ? .online : .disabled
    }
}

@Suite(.blocking) struct HistoryTests {
    @Test func allViewsAgreeAfterAnyHistoryAndPlannedChangesRaiseNoAlarm() {
        for seed in 0..<UInt64(1_000) {
            let isPlanned = seed % 4 == 0
            var history = History(seed: seed)
            for _ in 0..<6 { history.step(isPlanned: isPlanned) }
            history.settle()

            let context: Comment = "seed \(seed): \(history.steps)"
            let alarms = history.alarms
            #expect(!isPlanned || alarms == 0, context)
            let isPartitioned = history.nodes.contains { $0.peers.isPartitioned(at: history.now) }
            #expect(!isPartitioned, context)

            for endpoint in History.endpoints {
                let truth = history.trueState(of: endpoint)
                let views = history.nodes.map { $0.status(of: endpoint) }
                let states = views.map { $0?.state }
                #expect(states == [truth, truth, truth], context)
                if truth == .offline { #expect(views == [views[0], views[0], views[0]], context) }
            }
        }
    }
}
