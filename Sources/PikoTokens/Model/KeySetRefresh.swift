// SPDX-License-Identifier: MIT
// Decides when a JSON Web Key Set is read again: when it is too old, when its file has changed, when a token names an
// unknown key, when the operator requests it, and some time after a failed read. Unknown keys cause at most one read in
// ten seconds, so that attackers cannot flood the issuer with requests. Until the new set is read, the current keys
// stay in use.
// A plain value without sockets: takes events and returns directives. The caller passes the time in.

import PikoCore

/// The state of a key set's refresh. The caller passes in every event in order, and carries out the returned directives
/// in order.
struct KeySetRefresh: Sendable {
    enum Event: Sendable {
        case started
        /// A token is waiting whose key is not in the set.
        case unknownKey
        /// The time set with `wait` has passed.
        case due
        /// The file has changed, or the operator says that the key set has. A read that is in progress may return
        /// the old set.
        case changed
        case read
        case failed
    }

    enum Directive: Equatable, Sendable {
        case read
        /// Send `due` after this long. Replaces any earlier `wait`.
        case wait(TimeAmount)
        /// Verify the waiting tokens with the current keys.
        case settle
    }

    /// Minimum time between two reads caused by unknown keys, and the delay after a failed read.
    static let interval: TimeAmount = .seconds(10)
    /// How long a key set is used by default.
    static let usualAge: TimeAmount = .hours(1)
    private static let leastAge: TimeAmount = .seconds(1)

    private let age: TimeAmount
    private var isReading = false
    /// The current read was started before the last change.
    private var isOutdated = false
    private var lastAsked: Deadline?

    /// - Parameter age: how long a set is used before it is read again. 0: `usualAge`.
    init(age: TimeAmount) { self.age = age == .zero ? Self.usualAge : max(age, Self.leastAge) }

    mutating func handle(_ event: Event, now: Deadline) -> [Directive] {
        switch event {
        case .started, .due: return read()
        case .changed:
            isOutdated = isReading
            return read()
        case .unknownKey: return keyIsUnknown(now)
        case .read: return end(thenWait: age)
        case .failed: return end(thenWait: min(age, Self.interval))
        }
    }

    private mutating func end(thenWait delay: TimeAmount) -> [Directive] {
        isReading = false
        guard isOutdated else { return [.wait(delay), .settle] }
        isOutdated = false
        return read()
    }

    private mutating func keyIsUnknown(_ now: Deadline) -> [Directive] {
        if isReading { return [] }
        if let lastAsked, now - lastAsked < Self.interval { return [.settle] }
        lastAsked = now
        return read()
    }

    private mutating func read() -> [Directive] {
        if isReading { return [] }
        isReading = true
        return [.read]
    }
}
