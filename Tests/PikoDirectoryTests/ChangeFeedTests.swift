// SPDX-License-Identifier: MIT
// Which reports of the nodes become events.

import PikoCore
import TestSupport
import Testing

@testable import PikoDirectory

/// - Parameter ids: nil if the node's agents are unchanged.
private func report(_ node: String, _ ids: [String]?, isLeaving: Bool = false) -> NodeAgentsReport {
    let agents = ids?.map { id in
        var agent = FleetAgent(id: id)
        agent.nodes = [node]
        return agent
    }
    var report = NodeAgentsReport(node: node, agents: agents)
    report.isLeaving = isLeaving
    return report
}

extension ChangeFeed {
    fileprivate mutating func events(at now: Deadline, _ round: NodeAgentsReport...) -> [String] {
        applyReports(round, directory: EndpointDirectory(localID: "a"), now: now).map { event in
            switch event {
            case .agentConnected(let agent, _): "+\(agent.id)"
            case .agentDisconnected(let agent, _): "-\(agent.id)"
            default: "?"
            }
        }
    }
}

@Suite struct ChangeFeedTests {
    @Test("an agent with tunnels to two nodes connects once and disconnects once")
    func once() {
        var feed = ChangeFeed()
        #expect(feed.events(at: 0, report("a", ["x"]), report("b", ["x"])) == ["+x"])
        #expect(feed.events(at: 500, report("a", []), report("b", nil)) == [])
        #expect(feed.events(at: 60_000, report("a", nil), report("b", [])) == [])
        #expect(feed.events(at: .at(60_000) + ChangeFeed.grace, report("a", nil), report("b", nil)) == ["-x"])
        #expect(feed.events(at: 90_000, report("a", nil), report("b", nil)) == [])
    }

    @Test("an agent that moves is no event, even if one round misses it")
    func move() {
        var feed = ChangeFeed()
        _ = feed.events(at: 0, report("a", ["x"]), report("b", []))
        #expect(feed.events(at: 500, report("a", []), report("b", nil)) == [])
        #expect(feed.events(at: 1_000, report("a", nil), report("b", ["x"])) == [])
        #expect(feed.events(at: 90_000, report("a", nil), report("b", nil)) == [])
    }

    @Test("a report of changes leaves the node's other agents connected")
    func delta() {
        var (feed, changes) = (ChangeFeed(), report("a", ["z"]))
        changes.changed = ["x", "z"]
        _ = feed.events(at: 0, report("a", ["x", "y"]))
        #expect(feed.events(at: 500, changes) + feed.events(at: 90_000, report("a", nil)) == ["+z", "-x"])
        #expect(feed.agents.map(\.id) == ["y", "z"])
    }

    @Test("gossip that is seconds late causes no further event")
    func lateGossip() {
        var (feed, directory, present) = (ChangeFeed(), EndpointDirectory(localID: "a"), report("a", ["x"]))
        present.agents?[0].endpoints = ["db"]
        var events: [ChangeFeed.Change] = []
        for second in 0..<30 {
            if second == 5 || second == 15 {
                directory.handle(.tunnels(node: "a", endpoint: "db", count: second == 5 ? 1 : 0), now: 100)
            }
            let round = [second < 10 ? present : report("a", [])]
            events += feed.applyReports(round, directory: directory, now: .at(second * 1000))
        }
        #expect(events.count == 2 && feed.statuses["db"]?.state == .offline)
    }

    @Test("an active node that does not answer keeps its agents")
    func silence() {
        var (feed, silent) = (ChangeFeed(), report("a", nil))
        silent.isSilent = true
        _ = feed.events(at: 0, report("a", ["x"]))
        #expect(feed.events(at: 500, silent) + feed.events(at: 90_000, silent) == [])
        #expect(feed.silentNodes == ["a"] && feed.agents.map(\.id) == ["x"])
    }

    @Test("the agents of a node that stops or fails get time to reconnect", arguments: [true, false])
    func failover(isDrained: Bool) {
        var feed = ChangeFeed()
        _ = feed.events(at: 0, report("a", ["x", "y"]), report("b", []))
        let first =
            isDrained
            ? feed.events(at: 500, report("a", [], isLeaving: true), report("b", nil))
            : feed.events(at: 500, report("b", nil))
        #expect(first == [])
        #expect(feed.events(at: 9_000, report("a", []), report("b", ["x"])) == [])
        #expect(
            feed.events(at: .at(500) + ChangeFeed.failoverGrace, report("a", nil), report("b", nil)) == ["-y"])
    }
}
