// SPDX-License-Identifier: MIT
// Decides when a node gossips its report. A plain value.

import PikoCore

/// Every node reads every report, so the cost of reports grows with the square of the cluster's size. After a burst, a
/// node in a large cluster therefore collects its changes for some seconds. In a cluster of three, it never waits.
package struct ReportPacer: Sendable {
    /// An unchanged report is sent again after this time.
    private static let keepaliveInterval: TimeAmount = .seconds(10)
    private static let maxInterval: TimeAmount = .seconds(9)
    private static let burst: UInt64 = 2

    private var nextKeepalive: Deadline = .distantPast
    private var burstRefilledAt: Deadline = .distantPast
    private var hasUnsentChange: Bool = false

    package init() {}

    /// Call it once a second. Returns whether to send the report now.
    package mutating func tick(hasChanged: Bool, isUrgent: Bool, nodeCount: Int, now: Deadline) -> Bool {
        let interval: TimeAmount = min(.seconds(UInt64(max(nodeCount - 3, 0))), Self.maxInterval)
        hasUnsentChange = hasUnsentChange || hasChanged

        if hasUnsentChange, burstRefilledAt <= now + interval * (Self.burst - 1) {
            burstRefilledAt = max(burstRefilledAt, now) + interval
        } else if !isUrgent, now < nextKeepalive {
            return false
        }

        hasUnsentChange = false
        nextKeepalive = now + Self.keepaliveInterval
        return true
    }
}
