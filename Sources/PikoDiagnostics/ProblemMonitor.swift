// SPDX-License-Identifier: MIT
// Collects this node's facts, gossips them, and makes the list of problems from the facts of all nodes. Control loop
// only. `Problems` decides what belongs into the list.

import FoundationEssentials
import PikoCluster
import PikoControl
import PikoCore
import PikoEngine
import PikoProxy
import PikoRuntime
import PikoTokens

/// Keeps the node's list of problems up to date.
final class ProblemMonitor {
    /// Time between two polls.
    private static let interval: TimeAmount = .seconds(1)
    /// Time between two connections to the same port.
    private static let checking: TimeAmount = .seconds(3)
    /// Time between two messages to the other nodes without news.
    private static let pause: TimeAmount = .seconds(10)
    /// Time within which a new node publishes its facts.
    private static let firstFacts: TimeAmount = .seconds(15)
    /// Time within which all nodes discard the failed requests of a cause that is over.
    private static let recoveryTime: TimeAmount = .seconds(5)
    /// Maximum size of the facts in bytes, and number of elements of each kind in them.
    private static let maxFacts = (bytes: 20_000, elements: 100)

    private let host: any ServerHost
    private let node: NodeProbe
    private let problems: ProblemStore
    private let loop: EventLoop
    private let check: LinkCheck
    private let notifier: Notifier
    private let log: Log
    private var timer: Timer?
    private let started = WallTime.now
    private var nextCheck: Deadline = .distantPast
    private var sent: (facts: NodeFacts, at: Deadline)?
    /// The wall clock and the loop's at the last poll.
    private var last: (time: WallTime, at: Deadline)
    private var history = ProblemHistory()
    private var tokens: ExpiringTokens
    private var requests = RequestWindow()
    private var agents = AgentLedger()
    private var crashes = CrashTracker()
    /// Since when peers are active without facts. Older versions have none.
    private var withoutFacts: [String: WallTime] = [:]
    /// When the failed requests of an endpoint last had a known cause.
    private var explained: [String: WallTime] = [:]
    private var settings: (configuration: ServerConfiguration, fingerprints: SettingsFingerprints)?
    private var sealed: (secrets: SecretFingerprints, text: String?)?
    private var differing: [String: WallTime] = [:]

    init(_ problems: ProblemStore, host: any ServerHost, node: NodeProbe) {
        (self.problems, self.host, self.node, loop) = (problems, host, node, host.loop)
        log = host.log.named("problems")
        check = LinkCheck(node.peerTLS, on: loop)
        notifier = Notifier(host: host, node: node)
        tokens = ExpiringTokens(node, on: loop)
        last = (started, loop.now)
        timer = Timer(on: loop) { [unowned self] in poll() }
        timer?.arm(Self.interval)
    }

    func stop() {
        timer = nil
        check.stop()
        notifier.stop()
    }

    private var ownAddress: String { node.cluster.node(node.id)?.proxyAddress ?? "" }

    private func poll() {
        timer?.arm(Self.interval)
        let now = WallTime.now
        checkClock(now)
        node.peersWithoutUDP { [problems] in problems.silentNodes = $0 }
        let others = node.cluster.nodes.filter { $0.id != node.id }
        check.links.update(others, silent: problems.silentNodes, ownAddress: ownAddress, now: now)
        if loop.now >= nextCheck {
            nextCheck = loop.now + Self.checking
            check.check(others.filter { $0.status == .active })
        }
        node.updateReports()
        tokens.poll()
        node.takeOutcomes { [weak self] in self?.update($0) }
    }

    /// If this node's clock was set, the others get its facts at once.
    private func checkClock(_ now: WallTime) {
        let change = now.distance(to: last.time + (loop.now - last.at))
        last = (now, loop.now)
        if change > .seconds(1) { sent = nil }
    }

    /// Makes the list from the newest facts.
    private func update(_ outcomes: [(endpoint: String, outcomes: RequestOutcomes)]) {
        guard timer != nil else { return }
        let now = WallTime.now
        let isServed = { [cluster = node.cluster] (endpoint: String) in cluster.isServed(endpoint) }
        let owners = node.owners
        let peers = problems.facts(of: node.otherNodes.map(\.id))
        for (endpoint, outcomes) in outcomes { requests.add(outcomes, of: endpoint, now: now) }
        takeEvents()
        var own = NodeFacts(id: node.id, version: PikoVersion.text, time: now, started: started)
        addMachine(to: &own)
        addPeers(peers, to: &own)
        addAgents(to: &own, peers: peers, owners: owners, isServed: isServed)
        addRequests(to: &own, peers: peers)
        own = publish(own, owners: owners)
        own.lead = .zero
        problems.keep(own)

        explained = explained.filter { now.distance(to: $0.value) < Self.recoveryTime }
        var list = Problems(
            of: [own] + peers, now: now, recovering: Set(explained.keys), owners: owners, isServed: isServed)
        for endpoint in explained.keys where !list.explained.contains(endpoint) { requests.clearFailures(of: endpoint) }
        for endpoint in list.explained { explained[endpoint] = now }
        let changes = history.update(&list, now: now, isServed: isServed)
        problems.use(list)
        notifier.poll(list, peers: peers, isServed: isServed)
        for problem in changes.begun { report(problem) }
        for problem in changes.resolved { log.info("problem solved") { $0.add("problem", problem.what) } }
    }

    private func takeEvents() {
        for event in problems.takeEvents() {
            switch event {
            case .agent(let event): agents.record(event)
            case .nodeLeft(let id): crashes.recordLeave(of: id)
            case .dismissed(let id): check.links.dismiss(id, now: WallTime.now)
            }
        }
    }

    private func addMachine(to own: inout NodeFacts) {
        let configuration = host.configuration
        own.isAway = host.isServing ? nil : true
        own.certificates = node.expiringCertificates(own.time)
        own.reports = host.reports.current
        if configuration.hasOpenUpstreamPort { own.reports.append(.init(.openUpstreamPort, "", "", since: started)) }
        own.notifies = !configuration.notify.url.isEmpty
        addFingerprints(of: configuration, to: &own)
    }

    private func addFingerprints(of configuration: ServerConfiguration, to own: inout NodeFacts) {
        if settings?.configuration != configuration {
            let fingerprints = SettingsFingerprints(configuration) {
                TokenID.shortName(of: Array($0.utf8), for: "piko settings")
            }
            (settings, sealed) = ((configuration, fingerprints), nil)
        }
        let keys = node.signingKeys.fingerprints
        (own.settings, own.keyLayout) = (settings?.fingerprints, keys.layout)
        own.hasNewKeys = node.signingKeys.age < NodeAgreement.probation ? true : nil
        guard let secret = configuration.cluster.gossip.keys.first else { return }
        own.agentKeys = keys
        let secrets = own.secretFingerprints
        // A new ciphertext would count as news.
        if sealed?.secrets != secrets { sealed = (secrets, secrets.sealed(with: secret)) }
        own.sealed = sealed?.text
    }

    private func addPeers(_ peers: [NodeFacts], to own: inout NodeFacts) {
        let now = own.time
        for peer in peers {
            crashes.record(peer, address: node.cluster.node(peer.id)?.proxyAddress ?? peer.id, now: now)
            for id in peer.dismissed { check.links.adoptDismissal(of: id) }
        }
        let times = problems.ownCrashes
        own.crashes = crashes.crashes(now: now)
        if !times.isEmpty { own.crashes.append(.init(ids: [node.id], address: ownAddress, times: times)) }
        (own.links, own.dismissed) = (check.links.broken, check.links.dismissed)
        let missing = Set(node.otherNodes.map(\.id)).subtracting(peers.map(\.id))
        withoutFacts = Dictionary(uniqueKeysWithValues: missing.map { ($0, withoutFacts[$0] ?? now) })
        own.open = node.openNodes
        // Such versions do not know path routes.
        if node.hasPathRoutes {
            own.older = withoutFacts.filter { now - $0.value > Self.firstFacts }.keys.sorted()
        }
        differing = Problems.differingSections([own] + peers, known: differing, now: now)
        own.differing = differing.isEmpty ? nil : differing
    }

    private func addAgents(
        to own: inout NodeFacts, peers: [NodeFacts], owners: [String: ShareOwner], isServed: (String) -> Bool
    ) {
        for peer in peers { agents.adopt(from: peer, owners: owners, isServed: isServed) }
        agents.publish(to: &own, owners: owners, isServed: isServed) { [node] in node.isOffboarded($0) }
        own.tokens = tokens.expiring
        own.lost = node.lostEndpoints.smallest(Self.maxFacts.elements) {
            ($1.value, $0.key) < ($0.value, $1.key)
        }
        .filter { !isServed($0.key) }.map { .init($0.key, since: $0.value.rounded()) }
        own.tunnels = UInt64(node.tunnelCount + node.otherNodes.reduce(0) { $0 + $1.upstreamCount })
    }

    /// A peer's failures mean little without the successes of this node.
    private func addRequests(to own: inout NodeFacts, peers: [NodeFacts]) {
        let affected = peers.flatMap(\.failing).filter(\.isAffected).map(\.endpoint)
        let watched = Set(affected + history.watchedEndpoints + notifier.watchedEndpoints)
        let summary = requests.summary(watched: watched, now: own.time)
        (own.requests, own.failed) = (summary.requests, summary.failed)
        own.failing = summary.rows.map { row in
            var row = row
            row.agent = node.onlyAgent(of: row.endpoint)
            return row
        }
    }

    /// Returns the facts as the peers get them, so that all nodes have the same list.
    private func publish(_ all: NodeFacts, owners: [String: ShareOwner]) -> NodeFacts {
        var limit = Self.maxFacts.elements
        while true {
            let facts = all.limited(to: limit, owners: owners)
            guard let text = try? JSONEncoder().encode(facts) else { return facts }
            if text.count > Self.maxFacts.bytes, limit > 1 {
                limit = limit * 2 / 3
                continue
            }
            if let sent, !facts.isNews(after: sent.facts), loop.now < sent.at + Self.pause { return facts }
            sent = (facts, loop.now)
            let stamp = facts.time.unixMilliseconds
            let parts = FactsText.parts(of: String(decoding: text, as: UTF8.self), stamp: stamp)
            node.publishFacts(parts)
            return facts
        }
    }

    private func report(_ problem: Problem) {
        log.warn("new problem") {
            $0.add("problem", problem.what)
            if !problem.why.isEmpty { $0.add("why", problem.why) }
            let hint = [problem.advice, problem.command].filter { !$0.isEmpty }.joined(separator: " ")
            if !hint.isEmpty { $0.add("hint", hint) }
        }
    }
}
