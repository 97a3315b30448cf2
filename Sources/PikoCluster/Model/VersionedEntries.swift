// SPDX-License-Identifier: MIT
// The keys of one node in the order of their versions. A plain value, usable on any thread. Entries above a version are
// found with a binary search, so that many digests per second stay cheap even with 10,000 keys.

/// The number of entries of a node, in the categories of `piko_gossip_entries`.
struct EntryCounts: Equatable, Sendable {
    var live = 0
    var liveInternal = 0
    var deleted = 0
    var deletedInternal = 0

    mutating func add(_ entry: GossipEntry, _ change: Int) {
        switch (entry.isDeleted, entry.isInternal) {
        case (false, false): live += change
        case (false, true): liveInternal += change
        case (true, false): deleted += change
        case (true, true): deletedInternal += change
        }
    }
}

/// Keys with versions. Each key has only its newest entry. A new entry must have a higher version than all before it.
struct VersionedEntries: Sendable {
    private struct Slot {
        let version: UInt64
        /// nil after a newer entry of the same key replaced it.
        var entry: GossipEntry?
    }

    private var slots: [Slot] = []
    private var indices: [String: Int] = [:]

    /// The version of the last entry, or the initial version.
    private(set) var version: UInt64
    private(set) var counts = EntryCounts()
    /// The number of entries that mark a deleted key.
    var deletedCount: Int { counts.deleted + counts.deletedInternal }
    /// The approximate memory that the entries use, in bytes.
    private(set) var weight = 0

    init(version: UInt64 = 0) { self.version = version }

    /// The number of entries, including deleted keys.
    var count: Int { indices.count }

    subscript(key: String) -> GossipEntry? { indices[key].flatMap { slots[$0].entry } }

    /// Adds an entry, whose version must be higher than all others.
    mutating func put(_ entry: GossipEntry) {
        precondition(entry.version > version, "entries come in version order")
        if let old = indices[entry.key] { clear(old) }
        indices[entry.key] = slots.count
        slots.append(Slot(version: entry.version, entry: entry))
        version = entry.version
        counts.add(entry, 1)
        weight += Self.weight(of: entry)
        closeUpIfSparse()
    }

    /// Removes the entries up to a version, which a compaction has made obsolete. Returns them in the order of their
    /// versions.
    mutating func discard(upTo limit: UInt64) -> [GossipEntry] {
        var discarded: [GossipEntry] = []
        for index in 0..<firstSlot(above: limit) {
            guard let entry = slots[index].entry else { continue }
            discarded.append(entry)
            indices[entry.key] = nil
            clear(index)
        }
        closeUpIfSparse()
        return discarded
    }

    /// Calls `body` for each entry above a version, lowest first, until it returns false.
    func forEach(above limit: UInt64, _ body: (GossipEntry) -> Bool) {
        for index in firstSlot(above: limit)..<slots.count {
            if let entry = slots[index].entry, !body(entry) { return }
        }
    }

    /// Returns the entries above a version, lowest first.
    func entries(above limit: UInt64 = 0) -> [GossipEntry] {
        slots[firstSlot(above: limit)...].compactMap(\.entry)
    }

    private mutating func clear(_ index: Int) {
        guard let entry = slots[index].entry else { return }
        counts.add(entry, -1)
        weight -= Self.weight(of: entry)
        slots[index].entry = nil
    }

    static func weight(of entry: GossipEntry) -> Int { 128 + 2 * entry.key.utf8.count + entry.value.utf8.count }

    private func firstSlot(above limit: UInt64) -> Int {
        var low = 0
        var high = slots.count
        while low < high {
            let middle = (low + high) / 2
            if slots[middle].version > limit { high = middle } else { low = middle + 1 }
        }
        return low
    }

    /// Removes empty slots once they outnumber the entries, because that takes a pass over all slots.
    private mutating func closeUpIfSparse() {
        guard slots.count > 2 * indices.count + 64 else { return }
        slots.removeAll { $0.entry == nil }
        for (index, slot) in slots.enumerated() {
            if let key = slot.entry?.key { indices[key] = index }
        }
    }
}
