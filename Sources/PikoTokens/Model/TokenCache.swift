// SPDX-License-Identifier: MIT
// Caches verified tokens, so that each is verified only once. The cache is limited in size, and entries are removed
// when their token expires. Only valid tokens are stored, so clients without one cannot evict others. A plain value,
// confined to one event loop; the caller passes the time in.

import PikoCore

/// Verified tokens, indexed by their bytes and by the tenant whose keys verified them. Two tenants may have the same
/// key but different rules.
///
/// The cache has two halves. Entries that are used move to the young half. When it is full, it becomes the old half,
/// and the previous old half is dropped.
package struct TokenCache {
    private struct Entry {
        let token: [UInt8]
        let tenant: [UInt8]
        let grant: TokenGrant

        var bytes: Int { token.count + tenant.count }

        func isFor(_ token: UnsafeRawBufferPointer, _ tenant: UnsafeRawBufferPointer) -> Bool {
            self.token.withUnsafeBytes { $0.hasSameBytes(as: token) }
                && self.tenant.withUnsafeBytes { $0.hasSameBytes(as: tenant) }
        }
    }

    private struct Half {
        var entries: [Int: Entry] = [:]
        var bytes = 0
    }

    /// Limits for both halves together.
    private let maxEntries: Int
    private let maxBytes: Int
    private var young = Half()
    private var old = Half()

    package init(entries: Int = 4096, bytes: Int = 2 << 20) {
        maxEntries = entries
        maxBytes = bytes
    }

    var count: Int { young.entries.count + old.entries.count }

    /// Returns what the token grants, or nil if it must be verified.
    /// - Parameter tenant: empty if there is none.
    package mutating func find(_ token: UnsafeRawBufferPointer, tenant: UnsafeRawBufferPointer, now: WallTime)
        -> TokenGrant?
    {
        if count == 0 { return nil }
        let key = Self.key(token, tenant)
        if let entry = young.entries[key] { return entry.isFor(token, tenant) ? grant(entry, key, now) : nil }
        guard let entry = old.entries.removeValue(forKey: key) else { return nil }
        guard entry.isFor(token, tenant), let grant = grant(entry, key, now) else { return nil }
        add(entry, key)
        return grant
    }

    /// Stores what a verified token grants.
    package mutating func keep(_ token: [UInt8], tenant: [UInt8], _ grant: TokenGrant) {
        let key = token.withUnsafeBytes { token in tenant.withUnsafeBytes { Self.key(token, $0) } }
        add(Entry(token: token, tenant: tenant, grant: grant), key)
    }

    package mutating func clear() {
        young = Half()
        old = Half()
    }

    private mutating func grant(_ entry: Entry, _ key: Int, _ now: WallTime) -> TokenGrant? {
        if now < entry.grant.end { return entry.grant }
        if young.entries.removeValue(forKey: key) != nil { young.bytes -= entry.bytes }
        return nil
    }

    private mutating func add(_ entry: Entry, _ key: Int) {
        if young.entries.count >= maxEntries / 2 || young.bytes + entry.bytes > maxBytes / 2 {
            old = young
            young = Half()
        }
        if let replaced = young.entries.updateValue(entry, forKey: key) { young.bytes -= replaced.bytes }
        young.bytes += entry.bytes
    }

    private static func key(_ token: UnsafeRawBufferPointer, _ tenant: UnsafeRawBufferPointer) -> Int {
        var hasher = Hasher()
        hasher.combine(bytes: tenant)
        hasher.combine(tenant.count)
        hasher.combine(bytes: token)
        return hasher.finalize()
    }
}
