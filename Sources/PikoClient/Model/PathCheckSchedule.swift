// SPDX-License-Identifier: MIT
// Decides when an agent pings its tunnels, beyond their own pings. Pure; `AgentPathMonitor` is its shell.

import PikoCore

/// Lets an agent that is in use notice a dead path before the nodes' queues give up.
///
/// Only the agent can repair a path that a NAT or an ingress has forgotten, and an idle tunnel pings rarely. The
/// tunnels of a process share their path. So the process pings one of them in each interval, and all after a failure.
public struct PathCheckSchedule: Sendable {
    public enum Failure: Sendable { case silent, broken }

    /// What one event loop reports in each interval.
    package struct LoopActivity: Sendable {
        let tunnels: Int
        /// A stream has been open since the last report.
        let wasUsed: Bool

        package init(tunnels: Int, wasUsed: Bool) {
            self.tunnels = tunnels
            self.wasUsed = wasUsed
        }
    }

    package enum Action: Equatable, Sendable {
        case ping(loop: Int, tunnel: Int)
        case wait
        /// The agent is no longer in use.
        case stop
    }

    /// This, two ping timeouts and a dial fit into the time that a node pings and queues for a request.
    package static let interval: TimeAmount = .seconds(7)
    private static let useTimeout: TimeAmount = .hours(1)
    /// Failures within this time are the result of the last check. Each listener adds a millisecond, to bound the load.
    private static let checkTime: TimeAmount = .seconds(3)

    /// nil while the agent is not in use.
    private var lastUse: Deadline?
    private var nextCheck: Deadline = .distantPast
    private var turn: Int = 0

    package init() {}

    /// Returns whether the intervals begin.
    package mutating func recordUse(now: Deadline) -> Bool { exchange(&lastUse, with: now) == nil }

    package mutating func intervalDidPass(loops: [LoopActivity], now: Deadline) -> Action {
        if loops.contains(where: \.wasUsed) { lastUse = now }
        guard let lastUse, now - lastUse < Self.useTimeout else {
            lastUse = nil
            return .stop
        }

        turn = (turn + 1) % max(loops.reduce(0) { $0 + $1.tunnels }, 1)
        var index: Int = turn
        for (loop, activity) in loops.enumerated() {
            if index < activity.tunnels { return .ping(loop: loop, tunnel: index) }
            index -= activity.tunnels
        }
        return .wait
    }

    /// Returns whether to ping all tunnels. Proxies break idle connections routinely, so an unused agent ignores that.
    package mutating func pathDidFail(_ failure: Failure, listeners: Int, now: Deadline) -> Bool {
        guard now >= nextCheck, failure == .silent || lastUse != nil else { return false }
        nextCheck = now + Self.checkTime + .milliseconds(UInt64(listeners))
        return true
    }
}
