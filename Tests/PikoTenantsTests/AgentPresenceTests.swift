// SPDX-License-Identifier: MIT
// Which reports of the nodes become events.

import PikoCore
import TestSupport
import Testing

@testable import PikoTenants

/// - Parameter ids: nil if the node's agents are unchanged.
private func report(_ node: String, _ ids: [String]?, isLeaving: Bool = false) -> AgentReport {
    let agents = ids?.map { id in
        var agent = FleetAgent(id: id)
        agent.nodes = [node]
        return agent
    }
    var report = AgentReport(node: node, agents: agents)
    report.isLeaving = isLeaving
    return report
}

extension AgentPresence {
    fileprivate mutating func events(at now: Deadline, _ round: AgentReport...) -> [String] {
        update(round, now: now).map { event in
            switch event {
            case .agentConnected(let agent): "+\(agent.id)"
            case .agentDisconnected(let agent): "-\(agent.id)"
            default: "?"
            }
        }
    }
}

@Suite struct AgentPresenceTests {
    @Test("an agent with tunnels to two nodes connects once and disconnects once")
    func once() {
        var presence = AgentPresence()
        #expect(presence.events(at: 0, report("a", ["x"]), report("b", ["x"])) == ["+x"])
        #expect(presence.events(at: 500, report("a", []), report("b", nil)) == [])
        #expect(presence.events(at: 60_000, report("a", nil), report("b", [])) == [])
        #expect(presence.events(at: .at(60_000) + AgentPresence.grace, report("a", nil), report("b", nil)) == ["-x"])
        #expect(presence.events(at: 90_000, report("a", nil), report("b", nil)) == [])
    }

    @Test("an agent that moves is no event, even if one round misses it")
    func move() {
        var presence = AgentPresence()
        _ = presence.events(at: 0, report("a", ["x"]), report("b", []))
        #expect(presence.events(at: 500, report("a", []), report("b", nil)) == [])
        #expect(presence.events(at: 1_000, report("a", nil), report("b", ["x"])) == [])
        #expect(presence.events(at: 90_000, report("a", nil), report("b", nil)) == [])
    }

    @Test("an active node that does not answer keeps its agents")
    func silence() {
        var (presence, silent) = (AgentPresence(), report("a", nil))
        silent.isSilent = true
        _ = presence.events(at: 0, report("a", ["x"]))
        #expect(presence.events(at: 500, silent) + presence.events(at: 90_000, silent) == [])
        #expect(presence.silentNodes == ["a"] && presence.agents.map(\.id) == ["x"])
    }

    @Test("the agents of a node that stops or fails get time to reconnect", arguments: [true, false])
    func failover(isDrained: Bool) {
        var presence = AgentPresence()
        _ = presence.events(at: 0, report("a", ["x", "y"]), report("b", []))
        let first =
            isDrained
            ? presence.events(at: 500, report("a", [], isLeaving: true), report("b", nil))
            : presence.events(at: 500, report("b", nil))
        #expect(first == [])
        #expect(presence.events(at: 9_000, report("a", []), report("b", ["x"])) == [])
        #expect(
            presence.events(at: .at(500) + AgentPresence.failoverGrace, report("a", nil), report("b", nil)) == ["-y"])
    }
}
