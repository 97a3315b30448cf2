// SPDX-License-Identifier: MIT
// The gossip protocol of one node as a state machine: takes events and returns directives. A plain value without
// sockets or clock, deterministic for a given seed, confined to one loop. Differences from Piko 0.9: removed
// nodes are remembered, so that reports from others do not bring them back; the node keeps contacting its seeds, so
// that a network partition heals into one cluster; every node is contacted within ten intervals; a node that lags
// behind asks again at once.

import PikoCore

/// The gossip state of one node.
///
/// The caller passes each event to `handle` and carries out the returned directives in order. It sends `.tick` when
/// `nextTick` has come. The first tick is due at once and returns the changes that add this node itself.
struct Gossip: Sendable {
    /// Limits and intervals.
    enum Limit {
        static let nodes = 2048
        static let tombstones = 1024
        /// Every node is contacted within this many intervals.
        static let rotation = 10
        static let expiry: TimeAmount = .minutes(1)
        static let remembered: TimeAmount = .minutes(10)
        static let probe: TimeAmount = .seconds(1)
        /// Time between contacts to the seeds: until the node has joined, while a seed is missing, and while all are
        /// active.
        static let seeds: (joining: TimeAmount, missing: TimeAmount, complete: TimeAmount) = (
            .milliseconds(500), .seconds(2), .seconds(30)
        )
        static let seedCount = FixedLimit.gossipSeeds.value
        /// A join carries a state of up to this many keys.
        static let pushedEntries = 100
        static let dials = 3
        static let dialTime: TimeAmount = .seconds(11)
        /// The maximum encoded size of an entry that holds one part of a report (`GossipFragments`), in bytes.
        static let largeEntry = 700
        static let pullsPerSecond: UInt64 = 200
        /// A node that lacks more keys than this fetches them over TCP, but not more often than this.
        static let lag: UInt64 = 1_000
        static let catchUp: TimeAmount = .milliseconds(250)
        /// The reply to a join has up to so many keys. While a node applies them, it answers no packets.
        static let page = 2_500
        /// Versions that are further apart belong to different runs of a node.
        static let versionsOfRun: UInt64 = 1 << 20
        static let answersPerSecond: UInt64 = 1_000
        /// Maximum packets per second from unknown nodes, because each packet could add a node.
        static let strangersPerSecond: UInt64 = 200
        /// Maximum connections per second that verify the addresses of nodes, and the minimum time between two of them
        /// to the same node.
        static let proofsPerSecond: UInt64 = 5
        static let proof: TimeAmount = .seconds(10)
        /// Nodes with entries newer than this come first in digests.
        static let hot: TimeAmount = .seconds(2)
        /// A node that reports a lower version of itself than this node knows, for this long, has restarted.
        static let lowClaims: TimeAmount = .seconds(2)
        /// How long other nodes may still spread the state of a node's previous run. Piko 0.9 nodes do so until they
        /// have removed it.
        static let earlierLife = expiry * 2
        static let leaveNotices = 3
        /// Maximum memory for the state of all other nodes, in bytes.
        static let weight = 1 << 30
    }

    /// What this node still does for others in this second.
    struct Budgets {
        var pulls = TokenBucket(perSecond: Limit.pullsPerSecond, capacity: 20)
        var answers = TokenBucket(perSecond: Limit.answersPerSecond, capacity: 200)
        var strangers = TokenBucket(perSecond: Limit.strangersPerSecond, capacity: 500)
        var proofs = TokenBucket(perSecond: Limit.proofsPerSecond, capacity: 20)
        var announcements = AnnouncementBudget()
    }

    /// When each kind of warning may be logged again.
    struct NextLines {
        var twin: Deadline = .distantPast
        var bound: Deadline = .distantPast
        var rejection: [GossipRejection: Deadline] = [:]
    }

    let settings: GossipSettings
    var counters = GossipCounters()
    /// When the next `.tick` is due.
    var nextTick: Deadline
    /// Whether a seed has ever replied or contacted this node.
    var isJoined = false
    /// nil once the node is ready.
    var startup: Startup?
    var lastCatchUp: (address: String, time: Deadline) = ("", .distantPast)

    var own: OwnState
    /// What this node says about its endpoints.
    private var marks: [String: Set<EndpointGossipAttribute>] = [:]
    /// The number of endpoints that have gained a tunnel since the last `.announce`.
    var newRoutes: Int = 0
    var members: [String: Member] = [:]
    /// The IDs of the members in order of arrival, which keeps random choices reproducible for a given seed.
    var order: [String] = []
    var tombstones: [String: Tombstone] = [:]
    var random: SeededRandomGenerator
    var now: Deadline
    var out: [GossipDirective]

    /// The active nodes that are still to be contacted in this round.
    var rotation: [String] = []
    var activeCount = 0
    var budgets = Budgets()
    var lastTick: Deadline?
    var ticks: UInt64 = 0
    var seeds: [String] = []
    /// Seeds that turned out to be this node itself.
    var aliases: Set<String> = []
    var nextSeedCheck: Deadline
    /// The addresses of pending joins, with their deadlines.
    var dialing: [String: Deadline] = [:]
    var nextRise: Deadline = .distantPast
    var nextLine = NextLines()
    /// The size of the state of all other nodes: as of the last tick, plus what was received since.
    var weight = 0

    init(_ settings: GossipSettings, random: SeededRandomGenerator, now: Deadline) {
        self.settings = settings
        self.random = random
        self.now = now
        nextTick = now
        nextSeedCheck = now
        own = OwnState(
            base: settings.versionBase, proxyAddress: settings.proxyAddress, adminAddress: settings.adminAddress,
            memberProof: settings.memberProof)
        let id = settings.peer.id
        out = [
            .change(.added(id: id)), .change(.proxyAddress(id: id, settings.proxyAddress)),
            .change(.adminAddress(id: id, settings.adminAddress)),
        ]
    }

    /// Handles an event and returns the directives to carry out, in order.
    mutating func handle(_ event: GossipEvent, now time: Deadline) -> [GossipDirective] {
        now = max(now, time)
        switch event {
        case .tick: tick()
        case .packet(let bytes, let source): receive(bytes, from: source)
        case .message(let message, let source): receive(message, from: source, isSealed: true)
        case .request(let bytes): answer(bytes)
        case .joinReply(let bytes, let address): receiveJoinReply(bytes, from: address)
        case .joinFailed(let address): joinDidEnd(at: address)
        case .starting(let isStarting): setStarting(isStarting)
        case .seeds(let addresses): ask(seeds: addresses)
        case .listeners(let endpoint, let count): setListeners(endpoint, count)
        case .marks(let endpoint, let marks): setMarks(endpoint, marks)
        case .moreMarks(let endpoint, let more): setMarks(endpoint, more.union(marks[endpoint] ?? []))
        case .announce: announceRoutes()
        case .note(let note, let isSet): publish(note, isSet)
        case .table(let mark): own.set(GossipKey.table, mark.text, isInternal: true)
        case .access(let isChecked): _ = own.mark(GossipKey.access, isChecked)
        case .drain: _ = own.mark(GossipKey.draining, true)
        case .features(let names): own.set(GossipKey.features, names.joined(separator: " "), isInternal: true)
        case .facts(let parts): publish(parts)
        case .departure(let endpoint, let text): publish(departure: text, of: endpoint)
        case .leave: leave()
        case .rejected(let reason, let source): reject(reason, source)
        }
        defer { out.removeAll() }
        return out
    }

    // MARK: State of this node

    private mutating func setListeners(_ endpoint: String, _ count: Int) {
        let key = GossipKey.endpointPrefix + endpoint
        let entry = GossipEntry(key: key, value: String(count), version: own.version + 1)
        guard fits(entry) else { return out.append(.log(.endpointTooLong(bytes: key.utf8.count))) }
        if count > own.entries[key].flatMap({ Int($0.value) }) ?? 0 { newRoutes += 1 }
        let isNew = count > 0 ? own.set(key, entry.value) : own.delete(key)
        if isNew { out.append(.change(.endpoint(id: settings.peer.id, endpoint: endpoint, listeners: max(count, 0)))) }
    }

    /// Whether a packet has room for the entry.
    private func fits(_ entry: GossipEntry) -> Bool {
        let size = GossipSize.entry(entry) + GossipSize.deltaHeader(settings.peer, entries: 1)
        return size + GossipSize.prefix + GossipSize.deltaHeader(settings.peer, entries: 0) <= settings.maxPacketSize
    }

    private mutating func setMarks(_ endpoint: String, _ new: Set<EndpointGossipAttribute>) {
        let changed = (marks[endpoint] ?? []).symmetricDifference(new)
        marks[endpoint] = new.isEmpty ? nil : new
        for mark in changed {
            let (key, isSet) = (GossipKey.key(of: mark, endpoint), new.contains(mark))
            let entry = GossipEntry(key: key, value: "", version: own.version + 1)
            guard fits(entry), own.mark(key, isSet, of: GossipKey.endpointPrefix + endpoint) else { continue }
            out.append(.change(.mark(id: settings.peer.id, endpoint: endpoint, mark, isSet: isSet)))
        }
    }

    private mutating func publish(_ note: AgentSearchMessage, _ isSet: Bool) {
        guard fits(GossipEntry(key: note.key, value: "", version: own.version + 1)), own.mark(note.key, isSet) else {
            return
        }
        out.append(.change(.note(id: settings.peer.id, note, isSet: isSet)))
    }

    private mutating func publish(departure text: String?, of endpoint: String) {
        let key = GossipKey.departurePrefix + endpoint
        if let text, fits(GossipEntry(key: key, value: text, version: own.version + 1)) {
            own.set(key, text, isInternal: true)
        } else {
            _ = own.mark(key, false)
        }
    }

    private mutating func publish(_ facts: [String]) {
        for (index, part) in facts.enumerated() {
            let entry = GossipEntry(key: "\(GossipKey.factsPrefix)\(index)", value: part, version: own.version + 1)
            if fits(entry) { own.set(entry.key, part, isInternal: true) }
        }
        var next = facts.count
        while own.mark("\(GossipKey.factsPrefix)\(next)", false) { next += 1 }
    }

    private mutating func leave() {
        guard own.leave() else { return }
        out.append(.change(.status(id: settings.peer.id, .left)))
        let notice = GossipMessage.leave(from: settings.peer, [ownDelta]).bytes
        for id in activeIDs.shuffled(using: &random).prefix(Limit.leaveNotices) {
            guard let address = members[id]?.peer.address else { continue }
            counters.connectionsOutbound += 1
            counters.streamBytesOutbound += UInt64(notice.count)
            countOutbound([ownDelta])
            out.append(.leave(notice, to: address))
        }
    }

    /// Another node knows a newer version of this node than the node itself. Writes all keys again with higher
    /// versions, so that the current ones win. Ignores versions so high that too few would be left.
    mutating func refute(_ version: UInt64) {
        guard version > own.version, version < GossipKey.versionLimit / 2, now >= nextRise else { return }
        nextRise = now + .seconds(1)
        own.rise(above: version)
        out.append(.log(.earlierLife(version: version)))
    }

    // MARK: For the admin API

    /// All known nodes, this one first.
    var nodes: [GossipNodeState] {
        let others = members.keys.sorted().compactMap { state($0) }
        return [state(settings.peer.id)].compactMap { $0 } + others
    }

    func state(_ id: String) -> GossipNodeState? {
        if id == settings.peer.id {
            return GossipNodeState(
                peer: settings.peer, version: own.version, status: own.hasLeft ? .left : .active, expiry: nil,
                counts: own.entries.counts)
        }
        return members[id].map {
            GossipNodeState(
                peer: $0.peer, version: $0.version, status: $0.status, expiry: $0.expiry, counts: $0.entries.counts)
        }
    }

    /// The active nodes that have answered over TCP only, for at least `silence`.
    func nodesWithoutPackets(for silence: TimeAmount) -> [String] {
        activeIDs.filter { members[$0].map { now - $0.lastPacket >= silence } ?? false }
    }

    /// Returns the keys of a node in the order of their versions, without its secret, or nil if the node is unknown.
    func entries(_ id: String) -> [GossipEntry]? {
        let entries = id == settings.peer.id ? own.entries.entries() : members[id]?.entries.entries()
        let hidden = [GossipKey.factsPrefix, GossipKey.departurePrefix, "_internal:process-"]
        return entries?.filter { $0.key != GossipKey.member && !hidden.contains(where: $0.key.hasPrefix) }
    }

    /// Whether an address belongs to this node: its own address, or a seed that turned out to be this node.
    func isOwn(_ address: String) -> Bool { address == settings.peer.address || aliases.contains(address) }

    // MARK: Shared helpers

    var activeIDs: [String] { order.filter { members[$0]?.status == .active } }
    var ownDelta: NodeDelta { NodeDelta(peer: settings.peer, entries: own.entries.entries()) }
    var ownDigest: DigestEntry { DigestEntry(peer: settings.peer, version: own.version, left: own.hasLeft) }

    mutating func send(_ message: GossipMessage, to address: String) {
        counters.packetBytesOutbound += UInt64(GossipSize.packet(message) + settings.envelope)
        if case .digest(_, _, let entries) = message { counters.digestEntriesOutbound += UInt64(entries.count) }
        if case .delta(_, let nodes) = message { countOutbound(nodes) }
        out.append(.send(message, to: address))
    }

    /// Counts a rejected message. `source` is empty if it is unknown.
    mutating func reject(_ reason: GossipRejection, _ source: String) {
        counters.rejected[reason, default: 0] += 1
        guard now >= nextLine.rejection[reason] ?? .distantPast else { return }
        nextLine.rejection[reason] = now + .seconds(10)
        out.append(.log(.rejected(reason, from: source)))
    }

    mutating func countOutbound(_ nodes: [NodeDelta]) {
        counters.deltaEntriesOutbound += UInt64(nodes.reduce(0) { $0 + $1.entries.count })
    }
}
