// SPDX-License-Identifier: MIT
// Nodes find out together whether an agent is gone. The nodes are values that pass each other their notes.

import TestSupport
import Testing

@testable import PikoCore
@testable import PikoDirectory

private let name = ClusterListenerID(id: "Kfh9QIsMVZcl6xEPYxPHzW8SZ8w=", endpoint: "my db")
private let lost = LostAgent(name, lock: AgentLivenessLock(scope: "machine", number: 7))

/// Three nodes. News takes up to a second.
private struct Nodes {
    var searches = ["a", "b", "c"].map { MissingAgentTracker(localID: $0) }
    /// The nodes where the agent has a tunnel.
    var holders: Set<Int> = []
    var now: UInt64 = 1000
    /// The node of another agent on the same machine, and whether that agent finds the lock free.
    var neighbour: (node: Int, findsFree: Bool)?
    private var news: [(at: UInt64, note: AgentSearchMessage, isSet: Bool, from: Int)] = []

    /// A forward asks these nodes again and again. Returns how long it took until one said that the agent is gone.
    mutating func ask(_ asked: [Int], milliseconds: UInt64) -> UInt64? {
        let start = now
        while now < start + milliseconds {
            now += 100
            for node in asked where !holders.contains(node) {
                searches[node].recordMissingListener(name, now: .at(now))
                let hasExited = searches[node].exitTracker.hasExited(name)
                if hasExited || searches[node].isPresumedExited(name, now: .at(now)) { return now - start }
            }
            turn()
        }
        return nil
    }

    private mutating func turn() {
        let due = news.filter { $0.at <= now }
        news.removeAll { $0.at <= now }
        for item in due {
            for node in searches.indices where node != item.from { receive(item.note, item.isSet, item.from, at: node) }
        }
        for node in searches.indices {
            let isHere = holders.contains(node)
            let actions = searches[node].exitTracker.poll(now: .at(now))
            if let neighbour, neighbour.node == node, neighbour.findsFree, actions.questions == [lost] {
                searches[node].exitTracker.recordReleasedLivenessLock(lost.lock, at: name.endpoint, now: .at(now))
            }
            for (note, isSet) in actions.notes
                + searches[node].pollGossipUpdates(now: .at(now), isHere: { _ in isHere })
            {
                receive(note, isSet, node, at: node)
                news.append((now + 1000, note, isSet, node))
            }
        }
    }

    private mutating func receive(_ note: AgentSearchMessage, _ isSet: Bool, _ from: Int, at node: Int) {
        searches[node].receive(note, isSet: isSet, from: ["a", "b", "c"][from], now: .at(now))
    }
}

@Suite struct AgentSearchTests {
    @Test("search: the absence of an agent alone proves nothing")
    func absent() {
        var nodes = Nodes()
        #expect(nodes.ask([0, 1], milliseconds: 300_000) == nil)
    }

    @Test("search: an agent has exited if its direct connection was closed and no dial follows")
    func shortcut() {
        var nodes = Nodes()
        nodes.searches[2].recordClose(of: name, now: .at(nodes.now))
        #expect((2500...5000).contains(nodes.ask([0, 1], milliseconds: 60_000) ?? 0))
    }

    @Test("search: an agent whose connection was reset keeps its sessions if it pauses for 3 s before it redials")
    func pause() {
        var nodes = Nodes()
        nodes.searches[0].recordClose(of: name, now: .at(nodes.now))
        #expect(nodes.ask([0], milliseconds: 4900) == nil)
        nodes.holders = [0]
        #expect(nodes.ask([0], milliseconds: 60_000) == nil)
    }

    @Test("search: the shortcut does not apply to an agent with a tunnel to another node")
    func elsewhere() {
        var nodes = Nodes()
        nodes.holders = [2]
        nodes.searches[0].recordClose(of: name, now: .at(nodes.now))
        #expect(nodes.ask([0, 1], milliseconds: 120_000) == nil)
    }

    @Test("search: the shortcut does not apply while the agent dials its shared connection")
    func sharedDials() {
        var nodes = Nodes()
        let connection = ClusterListenerID(id: "shared", endpoint: "")
        nodes.searches[0].recordClose(of: name, within: connection, now: .at(nodes.now))
        for _ in 0..<10 {
            #expect(nodes.ask([0], milliseconds: 2000) == nil)
            nodes.searches[0].recordSignOfLife(connection, now: .at(nodes.now))
        }
    }

    @Test("search: a tunnel that works again is no longer published as lost")
    func returned() {
        var exitTracker = AgentExitTracker()
        exitTracker.recordLoss(of: lost, now: 0)
        #expect(exitTracker.poll(now: 0).notes.map(\.isSet) == [true])
        exitTracker.recordReconnect(of: lost)
        #expect(exitTracker.poll(now: 1000).notes.map(\.isSet) == [false])
    }

    @Test("search: a neighbour on another node proves the exit once the lock is free, and not before")
    func proof() {
        var nodes = Nodes()
        nodes.searches[1].recordSignOfLife(name, hadTunnel: true, now: .at(nodes.now))
        nodes.searches[1].exitTracker.recordLoss(of: lost, now: .at(nodes.now))
        nodes.neighbour = (2, false)
        #expect(nodes.ask([0], milliseconds: 60_000) == nil)
        nodes.neighbour = (2, true)
        #expect((1...2000).contains(nodes.ask([0], milliseconds: 60_000) ?? 0))
        _ = nodes.ask([], milliseconds: 700_000)
        #expect(nodes.searches.allSatisfy { !$0.exitTracker.hasExited(name) })
    }

    @Test("search: a free lock of another scope or endpoint is no proof, and questions end")
    func strangers() {
        var exitTracker = AgentExitTracker()
        exitTracker.recordLoss(of: lost, now: 0)
        exitTracker.recordReleasedLivenessLock(AgentLivenessLock(scope: "other", number: 7), at: name.endpoint, now: 0)
        exitTracker.recordReleasedLivenessLock(lost.lock, at: "other", now: 0)
        #expect(!exitTracker.hasExited(name))
        #expect(exitTracker.poll(now: 0).notes.map(\.isSet) == [true])
        let last = exitTracker.poll(now: 120_000)
        #expect(last.notes.map(\.isSet) == [false] && last.questions.isEmpty)
    }

    @Test("search: after a proof, a new node that misses the agent gets `ended` instead of `has`")
    func laterNodes() {
        var search = MissingAgentTracker(localID: "a")
        search.recordSignOfLife(name, hadTunnel: true, now: 0)
        search.receive(.misses(name), isSet: true, from: "new", now: 0)
        #expect(search.pollGossipUpdates(now: 100) { _ in false }.map(\.note) == [.has(name)])
        search.receive(.has(name), isSet: true, from: "a", now: 100)
        search.receive(.exited(lost), isSet: true, from: "b", now: 200)
        let notes = search.pollGossipUpdates(now: 300) { _ in false }
        #expect(notes.map(\.note) == [.has(name), .ended(name)] && notes.map(\.isSet) == [false, true])
    }

    @Test("search: it ends when nobody asks")
    func end() {
        var nodes = Nodes()
        #expect(nodes.ask([0], milliseconds: 5_000) == nil)
        #expect(nodes.searches.allSatisfy { !$0.isEmpty })
        #expect(nodes.ask([], milliseconds: 40_000) == nil)
        #expect(nodes.searches.allSatisfy { $0.isEmpty })
    }

    @Test("search: their number is limited")
    func limit() {
        var search = MissingAgentTracker(localID: "a")
        for number in 0..<(MissingAgentTracker.limit + 1) {
            search.recordMissingListener(ClusterListenerID(id: String(number), endpoint: "db"), now: 0)
        }
        #expect(search.pollGossipUpdates(now: 5_000) { _ in false }.count == MissingAgentTracker.limit)
    }

    @Test("search: an owner that has all of them loses one to another owner, and takes its note back")
    func share() {
        var search = MissingAgentTracker(localID: "a")
        for number in 0..<MissingAgentTracker.limit {
            search.recordMissingListener(
                ClusterListenerID(id: String(number), endpoint: "red"), of: FairShareOwner(tenant: "red"), now: 0)
        }
        search.recordMissingListener(name, of: FairShareOwner(tenant: "blue"), now: 0)
        let notes = search.pollGossipUpdates(now: 5_000) { _ in false }
        #expect(notes.contains { $0.note == .misses(name) && $0.isSet })
        #expect(notes.filter { $0.isSet }.count == MissingAgentTracker.limit)
        #expect(notes.contains { !$0.isSet })
    }
}
