// SPDX-License-Identifier: MIT
// When a new process replaces a lost agent, in virtual time.

import Testing

@testable import PikoCore
@testable import PikoDirectory

private let listener = ClusterListenerID(id: "old", endpoint: "my db")

private func process(_ id: String) -> FleetAgent {
    FleetAgent(id: id, label: .init(name: "till", tenant: "acme", address: "192.0.2.1"))
}

/// The agent "old" has just lost its tunnel to n0. Its successor connects to n1.
private struct Scene {
    var cluster = DirectoryCluster(size: 3)
    var uptime = Deadline(uptime: .hours(1))
    var successor: (identity: String, startedAt: Deadline?, since: Deadline)?
    var published: Set<AgentSearchMessage> = []

    init(clockLag: TimeAmount = .zero, hasIdleTunnel: Bool = false) {
        if hasIdleTunnel { cluster.connect(process("old"), at: listener.endpoint, to: "n2") }
        let agent = VanishedAgent(
            listener, process: AgentFingerprint(id: "old"), identity: "acme", lostAt: cluster.now - clockLag)
        #expect(VanishedAgent(joinedName: agent.joinedName) == agent)
        _ = cluster.nodes["n0"]?.search.replacements.recordLoss(of: agent, owner: .unknown, now: uptime)
    }

    /// The number of nodes that end the old agent's sessions after this time.
    mutating func run(seconds: Int) -> Int {
        for _ in 0..<seconds * 4 {
            uptime += .milliseconds(250)
            cluster.now = cluster.now + .milliseconds(250)
            for id in cluster.nodes.keys.sorted() { poll(id) }
        }
        return cluster.nodes.values.count { $0.hasExited(listener, uptime: uptime, now: cluster.now) }
    }

    mutating func connectSuccessor(identity: String = "acme", age: TimeAmount? = .zero) {
        #expect(run(seconds: 1) == 0)
        cluster.connect(process("new"), at: listener.endpoint, to: "n1")
        successor = (identity, age.map { uptime - $0 }, uptime)
    }

    private mutating func poll(_ id: String) {
        let now = cluster.now
        guard let actions = cluster.nodes[id]?.pollReplacements(hasCluster: true, uptime: uptime, now: now) else {
            return
        }
        for (note, isSet) in actions.notes {
            if isSet { published.insert(note) } else { published.remove(note) }
            for peer in cluster.nodes.keys {
                cluster.nodes[peer]?.search.receive(note, isSet: isSet, from: id, now: uptime)
            }
        }

        guard id == "n1", let (identity, startedAt, since) = successor else { return }
        for vacancy in actions.vacancies
        where vacancy.isFilled(byIdentity: identity, startedAt: startedAt, since: since) {
            cluster.nodes[id]?.search.replacements.recordReplacement(of: vacancy.agent, now: uptime)
        }
    }
}

@Suite struct AgentReplacementTrackerTests {
    @Test func aNewProcessReplacesTheAgentOnAllNodesAfterTenSeconds() {
        var scene = Scene()
        #expect(scene.run(seconds: 60) == 0)
        scene.connectSuccessor()
        #expect(scene.run(seconds: 9) == 0)
        #expect(scene.run(seconds: 2) == 3)
        #expect(scene.run(seconds: 60) == 3)
        #expect(scene.published.isEmpty)
    }

    @Test(arguments: [("acme", .seconds(2)), ("acme", nil), ("other", .zero)] as [(String, TimeAmount?)])
    func anEarlierProcessOrAnotherIdentityIsNoReplacement(identity: String, age: TimeAmount?) {
        var scene = Scene()
        scene.connectSuccessor(identity: identity, age: age)
        #expect(scene.run(seconds: 130) == 0)
        #expect(scene.published.isEmpty)
    }

    @Test func aWrongClockDoesNotMakeAnEarlierProcessNew() {
        var scene = Scene(clockLag: .minutes(30))
        scene.connectSuccessor(age: .seconds(20))
        #expect(scene.run(seconds: 60) == 0)
    }

    @Test(arguments: [0, 8, 20]) func anAgentThatReturnsToAnyNodeIsNotReplaced(after seconds: Int) {
        var scene = Scene()
        scene.connectSuccessor()
        _ = scene.run(seconds: seconds)
        scene.cluster.connect(process("old"), at: listener.endpoint, to: "n2")
        #expect(scene.run(seconds: 1) == 0)
        scene.cluster.disconnect("old")
        #expect(scene.run(seconds: 60) == 0, "the successor has started before this loss")
    }

    @Test(arguments: [(3, 3), (9, 0)]) func anIdleTunnelCountsOnlyIfItSurvivesItsPing(lasts: Int, nodes: Int) {
        var scene = Scene(hasIdleTunnel: true)
        scene.connectSuccessor()
        _ = scene.run(seconds: lasts)
        scene.cluster.disconnect("old")
        #expect(scene.run(seconds: 30) == nodes)
    }

    @Test func aLossIsForgottenIfTheAgentReturnsAtOnce() {
        var scene = Scene()
        scene.cluster.connect(process("old"), at: listener.endpoint, to: "n2")
        scene.connectSuccessor()
        scene.cluster.disconnect("old")
        #expect(scene.run(seconds: 60) == 0, "the successor has started before this loss")
    }

    @Test func nothingIsConcludedInAPartitionOrJustAfterIt() {
        var scene = Scene()
        scene.cluster.kill("n2")
        scene.connectSuccessor()
        #expect(scene.run(seconds: 60) == 0)
        scene.cluster.join("n2")
        #expect(scene.run(seconds: 9) == 0)
        #expect(scene.run(seconds: 2) == 3)
    }
}
