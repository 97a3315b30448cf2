// SPDX-License-Identifier: MIT
// A registry of the connections and streams that are active on a loop and must end before the process does.
// Loop-confined. It keeps each object alive only between `add` and `remove`, which its user must call in pairs.

import PikoCore
import PikoEngine

/// The active objects of one loop.
package final class OpenConnections {
    private var entries: [ObjectIdentifier: (beganAt: Deadline, abort: () -> Void)] = [:]
    /// Called each time the last object was removed.
    package var onEmpty: () -> Void = {}

    package init() {}

    package var count: Int { entries.count }

    /// The number of objects that were added by this time of the loops' clock.
    package func count(begunBy time: Deadline) -> Int { entries.values.count { $0.beganAt <= time } }

    /// Registers an object. `abort` must end it immediately and lead to a call of `remove`.
    package func add(_ connection: AnyObject, abort: @escaping () -> Void) {
        entries[ObjectIdentifier(connection)] = (Deadline.now, abort)
    }

    package func remove(_ connection: AnyObject) {
        guard entries.removeValue(forKey: ObjectIdentifier(connection)) != nil else { return }
        if entries.isEmpty { onEmpty() }
    }

    /// Aborts all objects; each is removed when it has closed.
    package func abortAll() {
        for entry in Array(entries.values) { entry.abort() }
    }
}
