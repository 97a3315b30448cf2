// SPDX-License-Identifier: MIT
// The sessions that wait for a transport for the same reason, and the backoff that they share. Pure.

import PikoCore

/// An exponential backoff for many sessions: all failures during one pause count as one.
struct SharedBackoff {
    private static let maxPause: TimeAmount = .seconds(1)

    private var backoff: Backoff = Backoff()
    /// When the current pause ends.
    var retryAt: Deadline = .distantPast

    /// Time resets the backoff. A success does not, because a path that breaks at once is no better than none.
    func hasExpired(now: Deadline) -> Bool { now > retryAt + Self.maxPause * 2 }

    mutating func pause(now: Deadline, using random: inout SeededRandomGenerator) {
        guard now >= retryAt else { return }
        if hasExpired(now: now) { backoff.reset() }
        retryAt = now + backoff.next(.random(in: 0.5...1, using: &random), atMost: Self.maxPause)
    }
}

struct TransportQueue {
    enum Mode: Equatable {
        case flowing
        /// The agent was not reached. One session at a time probes for all, once in each step of the backoff.
        case probing
        /// The same, but the next probe goes to another node at once, if one may be dialled.
        case refused(by: SharedConnectionID)
    }

    let need: TransportNeed
    /// Oldest first. A request that was withdrawn stays until it reaches the front.
    var waiting: ArraySlice<(session: EndpointSessionID, serial: Int)> = []
    /// The number of attempts in flight.
    var running: Int = 0
    var mode: Mode = .flowing
    var backoff: SharedBackoff = SharedBackoff()

    func isReady(now: Deadline) -> Bool { mode == .flowing || running == 0 && now >= backoff.retryAt }

    func isUnused(now: Deadline) -> Bool {
        waiting.isEmpty && running == 0 && need != .open && backoff.hasExpired(now: now)
    }
}
