// SPDX-License-Identifier: MIT
// The keys that have changed recently, so that a reader need not compare all of them. A plain value.

package struct ChangeJournal: Sendable {
    private static let capacity: Int = 32_768

    /// The number of changes so far.
    package private(set) var revision: UInt64 = 0
    private var keys: [String] = []

    mutating func record(_ key: String) {
        if keys.count == Self.capacity { keys.removeFirst(Self.capacity / 2) }
        keys.append(key)
        revision += 1
    }

    /// Returns nil if the journal does not reach back that far. The reader must then compare all keys.
    package func changes(since known: UInt64?) -> Set<String>? {
        guard let known, known <= revision, revision - known <= keys.count else { return nil }
        return Set(keys.suffix(Int(revision - known)))
    }
}
