// SPDX-License-Identifier: MIT
// When a starting node reports that it is ready, and when it gives up. No sockets; the test provides the time.

import PikoCore
import TestSupport
import Testing

@testable import PikoCluster

@Suite struct JoinProgressTests {
    private func progress(_ host: String = "nodes") -> JoinProgress {
        JoinProgress(seeds: [HostPort(host: host, port: 8003)], timeout: 60_000, now: 1_000)
    }

    @Test("without seeds a node is ready at once")
    func alone() {
        #expect(JoinProgress(seeds: [], timeout: 10, now: 0).isReady)
    }

    @Test("a node is ready once another node has sent its state")
    func joined() {
        var progress = progress()
        progress.joined()
        #expect(progress.isReady && progress.outcome == .joined)
        progress.update(100_000)
        #expect(progress.outcome == .joined)
    }

    @Test("if the named nodes do not answer, the node fails after the timeout")
    func silence() {
        var progress = progress()
        progress.resolved(others: ["a:1"], isListed: false, isComplete: true, now: 1_001)
        progress.missed("a:1", now: 2_000)
        progress.update(60_999)
        #expect(progress.outcome == .searching)
        progress.update(61_000)
        #expect(progress.outcome == .failed && !progress.isReady)
        progress.joined()
        #expect(progress.outcome == .failed)
    }

    @Test("a node starts the cluster when the join name has named no other node for 5 s", arguments: [false, true])
    func nobody(isListed: Bool) {
        var progress = progress()
        progress.resolved(others: [], isListed: isListed, isComplete: true, now: 2_000)
        progress.resolved(others: [], isListed: isListed, isComplete: true, now: 6_999)
        #expect(progress.outcome == .searching)
        progress.update(7_000)
        #expect(progress.outcome == .first && progress.isReady)
    }

    @Test("the 5 s begin again when another node was named in between")
    func namedBetween() {
        var progress = progress()
        progress.resolved(others: [], isListed: false, isComplete: true, now: 1_001)
        progress.resolved(others: ["a:1"], isListed: false, isComplete: true, now: 3_000)
        progress.resolved(others: [], isListed: false, isComplete: true, now: 5_000)
        progress.update(9_999)
        #expect(!progress.isReady)
        progress.update(10_000)
        #expect(progress.isReady)
    }

    @Test("the 5 s do not begin while a lookup is still running")
    func slowResolver() {
        var progress = progress()
        progress.resolved(others: [], isListed: false, isComplete: false, now: 2_000)
        progress.update(20_000)
        #expect(!progress.isReady)
    }

    @Test("a node whose numeric seeds are all itself is ready at once", arguments: ["10.0.0.1", "::1", "localhost"])
    func onlyItself(host: String) {
        var progress = progress(host)
        progress.resolved(others: [], isListed: true, isComplete: true, now: 1_001)
        #expect(progress.isReady)
    }

    @Test("a node in a list with others waits until all have failed to answer, or for a limited time")
    func several() {
        var missed = progress()
        missed.resolved(others: ["a:1", "b:1"], isListed: true, isComplete: true, now: 1_001)
        missed.missed("a:1", now: 1_002)
        #expect(!missed.isReady)
        missed.missed("b:1", now: 1_003)
        #expect(missed.outcome == .first)
        var silent = progress()
        silent.resolved(others: ["a:1"], isListed: true, isComplete: true, now: 1_001)
        silent.update(.at(999) + JoinProgress.replyTimeout)
        #expect(!silent.isReady)
        silent.update(.at(1_000) + JoinProgress.replyTimeout)
        #expect(silent.outcome == .first)
    }
}
