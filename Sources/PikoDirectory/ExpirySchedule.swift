// SPDX-License-Identifier: MIT
// Finds the keys that are due without visiting the others. A plain value.

import PikoCore

struct ExpirySchedule<Key: Hashable & Sendable>: Sendable {
    private var seconds: [Key: UInt64] = [:]
    private var keys: [UInt64: Set<Key>] = [:]

    /// - Parameter time: nil removes the key.
    mutating func schedule(_ key: Key, at time: WallTime?) {
        if let old = seconds.removeValue(forKey: key) { keys.remove(key, from: old) }
        guard let second = time?.wholeUnixSeconds else { return }
        seconds[key] = second
        keys[second, default: []].insert(key)
    }

    /// The keys stay due until they are scheduled again or removed.
    func dueKeys(at now: WallTime) -> [Key] {
        let second = now.wholeUnixSeconds
        return keys.keys.filter { $0 <= second }.flatMap { keys[$0] ?? [] }
    }
}
