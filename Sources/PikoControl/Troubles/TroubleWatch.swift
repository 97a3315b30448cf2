// SPDX-License-Identifier: MIT
// Collects what this node knows, sends it to the other nodes by gossip, and makes the list of what is wrong from the
// facts of all of them. Control loop only. PikoCore/Troubles decides what belongs into the list.

import FoundationEssentials
import PikoCore
import PikoEngine

/// Keeps the node's list of troubles up to date.
final class TroubleWatch {
    /// Milliseconds between two looks.
    private static let interval: UInt64 = 1_000
    /// Milliseconds between two connections to the same port.
    private static let checking: UInt64 = 3_000
    /// Milliseconds between two messages to the other nodes without news.
    private static let pause: UInt64 = 10_000
    /// Seconds within which a new node tells what it knows.
    private static let timeToTell = 15.0

    private let node: ServerNode
    private let gossip: LoopBound<GossipShell>
    private let overview: Overview
    private let refusedOperators: Counter
    private let loop: EventLoop
    private let check: LinkCheck
    private let notifier: Notifier
    private let log: Log
    private var timer: Timer?
    private let started = TokenClock.now
    private var nextCheck: UInt64 = 0
    private var sent: (facts: NodeFacts, at: UInt64)?
    /// The clock at the last look, and the loop's, which nobody sets.
    private var last: (time: Double, at: UInt64)
    private var history = TroubleHistory()
    private var limits = ReachedLimits()
    private var keys = MissingKeys()
    /// Since when other nodes are here without facts of their own: their versions have none.
    private var silent: [String: Double] = [:]
    private var tokens: EndingTokens

    /// - Parameter refusedOperators: what the admin port has refused, by status.
    init(
        _ node: ServerNode, gossip: LoopBound<GossipShell>, overview: Overview, refusedOperators: Counter,
        on loop: EventLoop
    ) {
        self.node = node
        self.refusedOperators = refusedOperators
        self.gossip = gossip
        self.overview = overview
        self.loop = loop
        log = node.log.named("problems")
        check = LinkCheck(node.tls, on: loop)
        notifier = Notifier(node, on: loop)
        tokens = EndingTokens(node, on: loop)
        last = (started, loop.now)
        timer = Timer(on: loop) { [unowned self] in look() }
        timer?.arm(Self.interval)
    }

    func end() {
        timer = nil
        check.end()
        notifier.end()
    }

    private func look() {
        timer?.arm(Self.interval)
        let now = TokenClock.now
        noteClock(now)
        gossip.post { [troubles = node.troubles] in troubles.silentNodes = $0.nodesWithoutPackets }
        let others = node.cluster.nodes.filter { $0.id != node.id }
        check.links.look(at: others, silent: node.troubles.silentNodes, now: now)
        if loop.now >= nextCheck {
            nextCheck = loop.now + Self.checking
            check.check(others.filter { $0.status == .active })
        }
        limits.look(at: node, operators: refusedOperators["503"])
        keys.look(at: node)
        tokens.look()
        overview.requests { [weak self] in self?.conclude($0, $1) }
    }

    /// If somebody has set this node's clock, the others hear of it at once.
    private func noteClock(_ now: Double) {
        let change = now - last.time - Double(loop.now - last.at) / 1_000
        last = (now, loop.now)
        if abs(change) > 1 { sent = nil }
    }

    /// Makes the list from the newest facts.
    private func conclude(_ all: Traffic, _ failing: [NodeFacts.Requests]) {
        guard timer != nil else { return }
        let now = TokenClock.now
        var own = NodeFacts(id: node.id, version: PikoVersion.text, time: now, started: started)
        (own.requests, own.failed, own.failing) = (all.requests, all.errors, failing)
        own.links = check.links.broken
        own.isAway = node.readiness.isServing.load(ordering: .relaxed) ? nil : true
        own.open = node.openNodes
        own.older = older(now)
        own.certificates = node.endingCertificates(now)
        own.notices = node.troubles.notices.current
        // Not among the notices, whose number is limited.
        if node.configuration.hasOpenUpstreamPort { own.notices.append(.init("open upstream", "", "", since: started)) }
        own.tokens = tokens.ending
        own.agentKeys = node.tokens.signing.fingerprints
        own.lost = overview.gone.sorted { ($0.value, $0.key) < ($1.value, $1.key) }.suffix(100).map {
            .init($0.key, since: $0.value)
        }
        own.tunnels = UInt64(node.registry.tunnelCount + node.otherNodes.reduce(0) { $0 + $1.upstreamCount })
        tell(own)
        own.lead = 0
        node.troubles.keep(own)
        var list = Troubles(of: [own] + node.troubles.facts(of: node.otherNodes.map(\.id)), now: now)
        let changes = list.complete(from: &history, now: now)
        node.troubles.use(list)
        notifier.look(at: list)
        for trouble in changes.begun { report(trouble) }
        for trouble in changes.ended { log.info("problem solved") { $0.add("problem", trouble.what) } }
    }

    /// The nodes that do not know parts of endpoints, if there are any parts.
    private func older(_ now: Double) -> [String] {
        let others = node.otherNodes.map(\.id)
        let known = Set(node.troubles.facts(of: others).map(\.id))
        silent = Dictionary(others.filter { !known.contains($0) }.map { ($0, silent[$0] ?? now) }) { first, _ in first }
        guard node.sites.hasParts else { return [] }
        return silent.filter { now - $0.value > Self.timeToTell }.keys.sorted()
    }

    private func tell(_ facts: NodeFacts) {
        if let sent, !facts.isNews(after: sent.facts), loop.now < sent.at + Self.pause { return }
        sent = (facts, loop.now)
        guard let text = try? JSONEncoder().encode(facts) else { return }
        let stamp = UInt64(max(facts.time, 0) * 1_000)
        let parts = FactsText.parts(of: String(decoding: text, as: UTF8.self), stamp: stamp)
        gossip.post { $0.tell(parts) }
    }

    private func report(_ trouble: Trouble) {
        log.warn("new problem") {
            $0.add("problem", trouble.what)
            if !trouble.why.isEmpty { $0.add("why", trouble.why) }
            let hint = [trouble.advice, trouble.command].filter { !$0.isEmpty }.joined(separator: " ")
            if !hint.isEmpty { $0.add("hint", hint) }
        }
    }
}
