// SPDX-License-Identifier: MIT
// A dictionary that forgets its oldest entries. Pure.

/// Keeps at least the `capacity` keys that were set last, and at most twice as many.
struct RecentValues<Key: Hashable, Value> {
    private let capacity: Int
    private var newer: [Key: Value] = [:]
    private var older: [Key: Value] = [:]

    init(capacity: Int) { self.capacity = capacity }

    subscript(key: Key) -> Value? {
        get { newer[key] ?? older[key] }
        set {
            if newValue != nil, newer.count >= capacity { older = exchange(&newer, with: [:]) }
            older[key] = nil
            newer[key] = newValue
        }
    }
}
