// SPDX-License-Identifier: MIT
// Limits how often a summary of many rows is rebuilt. A plain value.

import PikoCore

/// A large summary waits longer than a small one, so it costs the same per second at any size.
package struct ScanPacer: Sendable {
    private static let rowsPerSecond: Int = 500

    private var lastScan: WallTime = .epoch
    private var lastInputs: [UInt64]?

    package init() {}

    /// - Parameter inputs: what the summary depends on. No scan begins while they are unchanged.
    package mutating func beginScan(rows: Int, inputs: [UInt64]? = nil, now: WallTime) -> Bool {
        guard inputs == nil || inputs != lastInputs,
            now.distance(to: lastScan) >= .seconds(UInt64(rows / Self.rowsPerSecond))
        else { return false }

        lastScan = now
        lastInputs = inputs
        return true
    }
}
