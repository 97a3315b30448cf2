// SPDX-License-Identifier: MIT
// What this node knows about another node, and what it remembers of a removed one. Plain values, usable on any thread.
// They apply entries and report the changes; Gossip decides which senders to trust.

import PikoCore

/// Another node.
struct Member: Sendable {
    var peer: GossipPeer
    private(set) var entries = VersionedEntries()
    var arrivals: ArrivalWindow
    var status = NodeStatus.active
    /// When the node is removed; nil while it is active.
    var expiry: Deadline?
    /// Since when the node has reported a lower version of itself than this node knows.
    var lowSince: Deadline?
    /// Whether a message has arrived from the node itself.
    var hasSpoken = false
    /// The first version that the node has reported for itself; 0 once it has sent all its keys over TCP.
    var firstClaim: UInt64?
    /// When its last packet arrived.
    var lastPacket: Deadline
    /// The node restarted. Until this time, information about it from other nodes is ignored, because they may know
    /// only its previous run.
    var speaksForItselfUntil: Deadline = .distantPast
    /// An address at which the node replied over a connection. Unlike the sender address of a packet, it cannot be
    /// forged.
    var provenAddress = ""
    /// When the node's address may be verified again.
    var nextProof: Deadline = .distantPast
    /// How many digests in a row reported news of this node that had not arrived, and the version known meanwhile.
    private var missed: (version: UInt64, digests: Int) = (0, 0)
    /// Whether it has got an announcement, and has sent no digest since.
    var hasUnansweredAnnouncement: Bool = false
    private(set) var hasLeft = false
    /// When the last entry arrived.
    private(set) var changed: Deadline = .distantPast

    /// Limits for one node. The number of listeners of one endpoint has its own limit, `maxListeners`.
    static let maxEntries = FixedLimit.gossipKeys.value
    static let maxText = 4096
    static let maxListeners = 1 << 24

    init(peer: GossipPeer, interval: TimeAmount, now: Deadline) {
        self.peer = peer
        // Piko 0.9 assumes twice the interval. A node that joins while another one is silent would then send it
        // requests for 4 s instead of 2.
        arrivals = ArrivalWindow(first: interval, now: now)
        lastPacket = now
    }

    var version: UInt64 { entries.version }
    var digestEntry: DigestEntry { DigestEntry(peer: peer, version: version, left: hasLeft) }
    var isStarting: Bool { entries[GossipKey.starting]?.isDeleted == false }
    /// Whether the keys have arrived that the node had when this one met it.
    var isRead: Bool { firstClaim.map { version >= $0 } ?? false }

    /// Whether entries have arrived recently.
    func isHot(now: Deadline) -> Bool { changed > .distantPast && changed + Gossip.Limit.hot > now }

    /// Applies the entries that are newer than the known ones, in order. Stops at the first entry that no node could
    /// have written.
    /// - Returns: the number of newer entries.
    mutating func apply(_ delta: [GossipEntry], now: Deadline, _ changes: inout [ClusterChange]) -> Int {
        var applied = 0
        for entry in delta where entry.version > entries.version {
            guard isAcceptable(entry) else { break }
            entries.put(entry)
            applied += 1
            if let change = Self.change(peer.id, entry) { changes.append(change) }
            if entry.key == GossipKey.compact { compact(entry, &changes) }
        }
        if applied > 0 { changed = now }
        hasLeft = entries[GossipKey.left]?.isDeleted == false
        return applied
    }

    /// Counts a digest of the node itself. Returns true if its news should be fetched over a connection, because the
    /// packets with them do not arrive. They may be too large for the path.
    mutating func misses(_ claims: UInt64) -> Bool {
        guard claims > version else {
            missed.digests = 0
            return false
        }
        missed = (version, missed.version == version ? missed.digests + 1 : 1)
        return missed.digests == 3 || missed.digests % 30 == 0
    }

    private func isAcceptable(_ entry: GossipEntry) -> Bool {
        entry.version < GossipKey.versionLimit && entry.key.utf8.count <= Self.maxText
            && entry.value.utf8.count <= Self.maxText && entries.count < Self.maxEntries
    }

    private mutating func compact(_ entry: GossipEntry, _ changes: inout [ClusterChange]) {
        guard let limit = UInt64(entry.value), limit < entry.version else { return }
        forget(entries.discard(upTo: limit), &changes)
    }

    /// Removes the keys of the node's previous run.
    mutating func beginAnew(_ changes: inout [ClusterChange]) {
        forget(entries.entries(), &changes)
        entries = VersionedEntries()
        hasLeft = false
        lowSince = nil
    }

    private func forget(_ gone: [GossipEntry], _ changes: inout [ClusterChange]) {
        for entry in gone where !entry.isDeleted {
            let deleted = GossipEntry(key: entry.key, value: "", version: entry.version, isDeleted: true)
            if let change = Self.change(peer.id, deleted) { changes.append(change) }
        }
    }

    /// Returns the change for the router that follows from an entry.
    static func change(_ id: String, _ entry: GossipEntry) -> ClusterChange? {
        // Go Piko accepts such names. The entry is still replicated.
        guard !UntrustedText.hasControlCharacter(entry.key.utf8) else { return nil }
        if entry.key.hasPrefix(GossipKey.endpointPrefix) {
            let count = entry.isDeleted ? 0 : Int(entry.value) ?? 0
            let endpoint = String(entry.key.dropFirst(GossipKey.endpointPrefix.count))
            return .endpoint(id: id, endpoint: endpoint, listeners: min(max(count, 0), maxListeners))
        }
        if entry.key.hasPrefix(GossipKey.departurePrefix) {
            let endpoint = String(entry.key.dropFirst(GossipKey.departurePrefix.count))
            return .departure(id: id, endpoint: endpoint, entry.isDeleted ? nil : entry.value)
        }
        if let (mark, endpoint) = GossipKey.mark(in: entry.key) {
            return .mark(id: id, endpoint: endpoint, mark, isSet: !entry.isDeleted)
        }
        if entry.key.hasPrefix(GossipKey.factsPrefix) {
            let part = Int(entry.key.dropFirst(GossipKey.factsPrefix.count))
            return part.map { .facts(id: id, part: $0, entry.isDeleted ? nil : entry.value) }
        }
        if let note = AgentSearchMessage(key: entry.key) { return .note(id: id, note, isSet: !entry.isDeleted) }
        switch entry.key {
        case GossipKey.proxyAddress: return .proxyAddress(id: id, entry.isDeleted ? "" : entry.value)
        case GossipKey.adminAddress: return .adminAddress(id: id, entry.isDeleted ? "" : entry.value)
        case GossipKey.member: return .memberProof(id: id, entry.isDeleted ? "" : entry.value)
        case GossipKey.access: return .access(id: id, isChecked: !entry.isDeleted)
        case GossipKey.draining: return .draining(id: id, !entry.isDeleted)
        case GossipKey.features:
            return .features(id: id, entry.isDeleted ? [] : entry.value.split(separator: " ").map(String.init))
        case GossipKey.table: return .table(id: id, entry.isDeleted ? nil : TableRevision(entry.value))
        default: return nil
        }
    }
}

/// A removed node, remembered so that reports from other nodes do not bring it back.
struct Tombstone: Sendable {
    var peer: GossipPeer
    let hasLeft: Bool
    /// When the tombstone itself is removed.
    var expiry: Deadline
    /// The node is not contacted again before this time.
    var nextProbe: Deadline
}
