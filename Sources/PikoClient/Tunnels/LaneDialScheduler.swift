// SPDX-License-Identifier: MIT
// Decides how many lanes a tunnel dials, and when it pauses. A value; the caller passes in the time and the randomness.

import PikoCore

/// The dials for the lanes of one tunnel.
///
/// Each missing lane gets one dial, which names the tunnel's node. If a different node answers, this cluster cannot
/// forward dials to the right node. Lanes are then dialled one at a time, until the load balancer picks that node.
struct LaneDialScheduler {
    enum LaneDialOutcome {
        /// `isPassed` is true if another node received the dial and passed it on to the tunnel's node.
        case opened(isPassed: Bool)
        case otherNode
        /// The tunnel has all the lanes that it can take.
        case surplus
        /// The node rejected the token. Retrying soon is pointless.
        case denied
        case failed
    }

    /// Maximum number of concurrent lane dials of the whole process.
    static let maxDials = 32
    /// After so many consecutive refusals of the token, the outcome is `denied`.
    static let maxDenials = 32
    /// After so many consecutive dials that reached the wrong node, dialling pauses.
    private static let maxMisses = 16
    private static let denialPause: TimeAmount = .minutes(10)
    /// If no lane has broken for this long, `breakBackoff` is reset.
    private static let breakMemory: TimeAmount = .minutes(10)

    private(set) var openCount = 0
    private var dialling = 0
    private var dialsOneAtATime = false
    private var misses = 0
    private var backoff = Backoff()
    private var pausedUntil: Deadline = .distantPast
    /// The backoff after a lane breaks. It grows even if dials succeed, because a middlebox that keeps dropping lanes
    /// would stall streams again and again.
    private var breakBackoff = Backoff()
    private var brokenUntil: Deadline = .distantPast
    private var yielding = LaneThrottle()

    /// Returns how many dials to begin now; nil if no lane can be expected for now.
    /// - Parameter room: how many more dials the process may begin.
    mutating func reserveDials(missingLanes missing: Int, processCapacity room: Int = maxDials, now: Deadline)
        -> Int?
    {
        let allowed = min(missing, yielding.maxLanes(now: now) - openCount)
        guard now >= max(pausedUntil, brokenUntil), allowed > 0 else { return dialling > 0 ? 0 : nil }

        // After a failure, a single dial tests whether the fault is gone.
        let wanted = dialsOneAtATime || pausedUntil > .distantPast ? 1 : allowed
        let count = max(min(wanted - dialling, room), 0)
        dialling += count
        return count
    }

    mutating func dialDidEnd(_ outcome: LaneDialOutcome, now: Deadline, random: Double) {
        dialling -= 1
        switch outcome {
        case .opened(let isPassed):
            openCount += 1
            yielding.laneDidOpen(now: now)
            if isPassed { dialsOneAtATime = false }
            misses = 0
            pausedUntil = .distantPast
            backoff.reset()
        case .otherNode:
            dialsOneAtATime = true
            misses += 1
            if misses >= Self.maxMisses { backOff(now: now, random: random) }
        case .surplus: break
        case .denied: pausedUntil = now + Self.denialPause
        case .failed: backOff(now: now, random: random)
        }
    }

    mutating func laneDidClose(isBroken: Bool, now: Deadline) {
        openCount = max(openCount - 1, 0)
        guard isBroken, now >= brokenUntil else { return }
        if now - brokenUntil > Self.breakMemory { breakBackoff.reset() }
        brokenUntil = now + breakBackoff.next(1) * 10
    }

    /// A proxy or an ingress has refused a dial of this process.
    mutating func proxyDidRefuse(now: Deadline) { yielding.recordRefusal(openLanes: openCount, now: now) }

    /// Whether the open lanes must close, so that tunnels can use the proxy's limited connections.
    func mustCloseLanes(now: Deadline) -> Bool { openCount > 0 && yielding.maxLanes(now: now) == 0 }

    private mutating func backOff(now: Deadline, random: Double) {
        guard now >= pausedUntil else { return }
        misses = 0
        pausedUntil = now + .seconds(1) + backoff.next(random, atLeast: .milliseconds(250)) * 4
    }
}
