// SPDX-License-Identifier: MIT
// Judges how suspicious a node's silence is, with a phi accrual failure detector over the intervals between its deltas.
// A plain value, usable on any thread.

import PikoCore

/// The intervals between the last deltas of one node.
struct ArrivalWindow: Sendable {
    private static let most = 50
    /// A node with a higher suspicion is unreachable.
    static let threshold = 20.0

    private var intervals: [TimeAmount]
    private var next = 0
    private var sum: TimeAmount
    private(set) var last: Deadline

    /// - Parameter first: the assumed interval until the first one is measured.
    init(first: TimeAmount, now: Deadline) {
        intervals = [first]
        sum = first
        last = now
    }

    /// Records the arrival of a delta.
    mutating func heard(_ now: Deadline) {
        let interval = now - last
        last = max(last, now)
        sum += interval
        if intervals.count < Self.most {
            intervals.append(interval)
            return
        }
        next %= Self.most
        sum -= intervals[next]
        intervals[next] = interval
        next += 1
    }

    /// The node has answered over TCP. If it was asked because it was silent, that says nothing about the usual
    /// interval.
    /// - Parameter least: as for `suspicion`.
    mutating func answered(_ now: Deadline, least: Double) {
        if suspicion(now, least: least) > Self.threshold / 2 { last = max(last, now) } else { heard(now) }
    }

    /// Ignores a time in which this process itself was paused.
    mutating func forgive(_ pause: TimeAmount) { last += pause }

    /// Returns the time since the last delta, divided by the mean interval.
    /// - Parameter least: the minimum for the mean interval. Deltas also arrive in bursts, which say nothing about the
    ///   node's usual interval.
    func suspicion(_ now: Deadline, least: Double) -> Double {
        guard now > last else { return 0 }
        return Double((now - last).milliseconds) / max(Double(sum.milliseconds) / Double(intervals.count), least)
    }
}
