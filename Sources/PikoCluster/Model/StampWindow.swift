// SPDX-License-Identifier: MIT
// Detects replayed packets: each timestamp of a sender is accepted once, in any order, unless it is too old. A plain
// value, usable on any thread. Timestamps are sparse, so the window stores the latest ones instead of a bitmap.

/// The latest timestamps of one sender.
struct StampWindow {
    static let capacity = 64

    private var stamps: [UInt64] = []
    /// Timestamps up to this one are no longer remembered, and are rejected.
    private var floor: UInt64 = 0
    private(set) var latest: UInt64 = 0

    /// Returns true if the timestamp is new.
    mutating func take(_ stamp: UInt64) -> Bool {
        guard stamp > floor, !stamps.contains(stamp) else { return false }
        latest = max(latest, stamp)
        if stamps.count < Self.capacity {
            stamps.append(stamp)
        } else if let oldest = stamps.indices.min(by: { stamps[$0] < stamps[$1] }) {
            // The window is full: discard the oldest timestamp, which may be the new one.
            floor = min(stamps[oldest], stamp)
            stamps[oldest] = max(stamps[oldest], stamp)
        }
        return true
    }
}
