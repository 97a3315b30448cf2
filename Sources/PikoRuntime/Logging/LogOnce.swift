// SPDX-License-Identifier: MIT
// Tells when a trouble begins that many connections notice, so that the log has one line for it. Any thread.

import Synchronization

/// A trouble that lasts until nobody has noticed it for a minute.
package final class LogOnce: Sendable {

    package init() {}
    /// Milliseconds.
    private static let pause: UInt64 = 60_000
    /// When it was last noticed, plus 1; 0: never.
    private let last = Atomic<UInt64>(0)

    /// Notes that the trouble is there. Returns whether it has just begun.
    /// - Parameter now: milliseconds on the loop's clock.
    package func begins(at now: UInt64) -> Bool {
        let before = last.exchange(now + 1, ordering: .relaxed)
        return before == 0 || now + 1 > before + Self.pause
    }
}
