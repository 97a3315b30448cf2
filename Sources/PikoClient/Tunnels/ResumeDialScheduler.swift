// SPDX-License-Identifier: MIT
// Decides when an agent dials to resume a session. A value: events in, directives out; the caller passes in the time
// and the randomness. No sockets.

import PikoCore

/// The dials that resume one tunnel or shared connection.
///
/// An interruption begins when the connection is lost (a cut) or falls silent, and ends when the node's bytes arrive.
/// Meanwhile there is one dial at a time, each with a higher attempt number. Retries have no deadline: the session ends
/// by its own timeout. After a cut, dialling a replacement tunnel is delayed briefly, because a quick resumption makes
/// it needless.
struct ResumeDialScheduler: Sendable {
    enum Event: Equatable {
        case cut
        case fellSilent
        case peerResponded
        /// The session has a new connection, but no bytes of the node have arrived on it yet.
        case connected
        case failed(DialFailureKind)
        case due
    }

    enum DialFailureKind: Equatable {
        /// The load balancer has picked a node that cannot pass the dial on.
        case otherNode
        case timeout
        /// The tunnel has ended on its node, or the agent has lost its access.
        case final
        case other
    }

    enum Directive: Equatable {
        case dial(attempt: UInt32, timeout: TimeAmount)
        case cancelDial
        /// The interruption is taking too long, so new streams need another tunnel.
        case replace
        case giveUp
    }

    /// Base values of three timeouts. `dialTime`, the four round trips of a dial with TLS, is added to each.
    private static let replacementDelay: TimeAmount = .milliseconds(500)
    private static let firstTimeout: TimeAmount = .seconds(2)
    private static let answerTimeout: TimeAmount = .seconds(3)
    private static let maxTimeout: TimeAmount = .seconds(10)
    /// Maximum retry delays. They are short, because requests are stalled and the node keeps a cut session only
    /// briefly.
    static let ceilingAfterCut: TimeAmount = .milliseconds(500)
    static let ceilingInSilence: TimeAmount = .seconds(2)
    /// How many dials that reach the wrong node are retried without backoff.
    private static let quickRotations = 16
    /// An idle session is abandoned after this many dials have reached the wrong node. Otherwise, when a node dies,
    /// each of its tunnels would cost the other nodes dozens of handshakes.
    private static let idleRotations = 3

    /// Whether the session has streams, or had some a moment ago.
    var isInUse = true
    private let dialTime: TimeAmount
    private var attempt: UInt32 = 0
    private var isInterrupted = false
    private var isCut = false
    private var isDialling = false
    private var backoff = Backoff()
    private var rotations = 0
    private var timeouts: UInt64 = 0
    private var dialAt: Deadline?
    private var replaceAt: Deadline?

    init(roundTrip: TimeAmount) { dialTime = min(roundTrip, .milliseconds(500)) * 4 }

    /// When the caller must send the event `due`; nil if nothing is scheduled.
    var nextDue: Deadline? { [dialAt, replaceAt].compactMap(\.self).min() }

    /// - Parameter random: a random number from 0 to 1, used for jitter.
    mutating func handle(_ event: Event, now: Deadline, random: Double) -> [Directive] {
        switch event {
        case .cut:
            isCut = true
            if isInterrupted {
                if !isDialling { dialAt = min(dialAt ?? .distantFuture, now + nextDelay(random: random)) }
            } else {
                beginInterruption(now: now)
                replaceAt = now + Self.replacementDelay + dialTime
            }
        case .fellSilent:
            if !isInterrupted { beginInterruption(now: now) }
        case .peerResponded: return endInterruption()
        case .connected:
            isDialling = false
            isCut = false
            dialAt = now + Self.answerTimeout + dialTime
        case .failed(let failure):
            record(failure, now: now, random: random)
            if failure == .final || !isInUse && rotations >= Self.idleRotations { return endInterruption() + [.giveUp] }
        case .due: break
        }

        return takeDueDirectives(now: now)
    }

    private mutating func beginInterruption(now: Deadline) {
        assert(!isInterrupted, "interruptions do not overlap")
        isInterrupted = true
        backoff.reset()
        rotations = 0
        timeouts = 0
        dialAt = now
    }

    private mutating func endInterruption() -> [Directive] {
        let directives: [Directive] = isDialling ? [.cancelDial] : []
        isInterrupted = false
        isCut = false
        isDialling = false
        dialAt = nil
        replaceAt = nil
        return directives
    }

    private mutating func record(_ failure: DialFailureKind, now: Deadline, random: Double) {
        isDialling = false
        if failure == .timeout { timeouts += 1 }
        if failure == .otherNode { rotations += 1 }
        if failure != .otherNode, replaceAt != nil { replaceAt = now }

        let isQuick = failure == .otherNode && rotations <= Self.quickRotations
        dialAt = now + (isQuick ? Backoff.floor.scaled(by: random) : nextDelay(random: random))
    }

    private mutating func nextDelay(random: Double) -> TimeAmount {
        backoff.next(random, atMost: isCut ? Self.ceilingAfterCut : Self.ceilingInSilence)
    }

    private mutating func takeDueDirectives(now: Deadline) -> [Directive] {
        var directives: [Directive] = []
        if let due = dialAt, due <= now {
            dialAt = nil
            isDialling = true
            attempt += 1
            // Start with a short timeout, to recover quickly from a lost SYN. Lengthen it after each timeout, because
            // an overloaded node needs more time for its handshakes.
            let timeout = min(Self.firstTimeout + dialTime + .seconds(timeouts), Self.maxTimeout)
            directives.append(.dial(attempt: attempt, timeout: timeout))
        }

        if let due = replaceAt, due <= now {
            replaceAt = nil
            directives.append(.replace)
        }
        return directives
    }
}
