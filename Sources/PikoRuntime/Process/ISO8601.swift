// SPDX-License-Identifier: MIT
// Timestamps for JSON and status lines. Any thread.

import FoundationEssentials

package enum ISO8601 {
    /// - Parameter seconds: since 1970.
    package static func text(_ seconds: Double) -> String { Date(timeIntervalSince1970: seconds).formatted(.iso8601) }
}
