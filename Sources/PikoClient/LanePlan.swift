// SPDX-License-Identifier: MIT
// Decides how many lanes a tunnel dials at once, and when it pauses. A lane must reach the tunnel's own node, so behind
// a load balancer most dials are refused: each missing lane then gets as many dials as there are nodes. A value; the
// caller passes in the time and the randomness.

import PikoCore

/// The dials for the lanes of one tunnel.
struct LanePlan {
    enum Outcome {
        case opened
        /// Another node of the cluster has answered.
        /// - isBalanced: at the tunnel's own address, so a load balancer has chosen it.
        case otherNode(nodes: Int, isBalanced: Bool)
        /// The token is not valid for a lane, and will hardly become so.
        case denied
        case failed
    }

    static let maxDials = 32
    /// With a fair balancer, so many misses for each node in a row happen once in thousands of times.
    private static let missesPerNode = 8
    private static let maxMisses = 64
    private static let denialPause: TimeAmount = .minutes(10)
    /// Time after which a broken lane no longer lengthens the pause for the next one.
    private static let breakMemory: TimeAmount = .minutes(10)

    private var dialsPerLane: Int
    private var dialling = 0
    private var misses = 0
    private var backoff = Backoff()
    private var pausedUntil: Deadline = .distantPast
    /// A middlebox that cuts lanes would stall streams again and again, so this pause grows even if dials succeed.
    private var breakBackoff = Backoff()
    private var brokenUntil: Deadline = .distantPast

    /// - Parameter nodes: among how many a load balancer chooses, as far as that is known.
    init(nodes: Int) { dialsPerLane = nodes }

    /// Returns how many dials to begin now; nil if no lane can be expected for now.
    /// - Parameter room: how many more dials the process may begin.
    mutating func dials(missing: Int, room: Int = maxDials, now: Deadline) -> Int? {
        guard now >= max(pausedUntil, brokenUntil) else { return dialling > 0 ? 0 : nil }
        // Chance often gives fewer hits than expected, and each further attempt takes three round trips.
        let reserve = dialsPerLane > 1 ? 1 : 0
        // After failures, one dial shows whether they are over.
        let wanted = pausedUntil > .distantPast ? 1 : min((missing + reserve) * dialsPerLane, Self.maxDials)
        let count = max(min(wanted - dialling, room), 0)
        dialling += count
        return count
    }

    mutating func dialDidEnd(_ outcome: Outcome, now: Deadline, random: Double) {
        dialling -= 1
        switch outcome {
        case .opened:
            (misses, pausedUntil) = (0, .distantPast)
            backoff.reset()
        case .otherNode(let nodes, let isBalanced):
            if isBalanced { dialsPerLane = max(nodes, 2) }
            misses += 1
            if misses >= min(max(nodes, 2) * Self.missesPerNode, Self.maxMisses) { pause(now, random) }
        case .denied: pausedUntil = now + Self.denialPause
        case .failed: pause(now, random)
        }
    }

    mutating func laneDidBreak(now: Deadline) {
        guard now >= brokenUntil else { return }
        if now - brokenUntil > Self.breakMemory { breakBackoff.reset() }
        brokenUntil = now + breakBackoff.next(1) * 10
    }

    private mutating func pause(_ now: Deadline, _ random: Double) {
        guard now >= pausedUntil else { return }
        misses = 0
        pausedUntil = now + .seconds(1) + backoff.next(random, atLeast: .milliseconds(250)) * 4
    }
}
