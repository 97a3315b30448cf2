// SPDX-License-Identifier: MIT
// Finds out when the UDP clients of a tunnel should move to another one. Loop-confined.
//
// A silent tunnel is not enough of a sign: the system of a hung agent acknowledges the clients' packets, which counts
// as a slow link.

import PikoEngine

/// Watches the agent of an open channel.
final class PacketFailover {
    /// Milliseconds between two checks.
    private static let interval: UInt64 = 500
    /// Milliseconds for which the answer to a ping may be overdue. It is overdue after 3 s without a byte.
    private static let timeout: UInt64 = 1_500

    private let loop: EventLoop
    private let isOverdue: () -> Bool
    private let failOver: () -> Void
    private var overdueSince: UInt64?
    private lazy var timer = Timer(on: loop) { [unowned self] in check() }

    /// - Parameters:
    ///   - isOverdue: whether the agent owes the answer to a ping, and nothing else arrives from it.
    ///   - failOver: called with each check after the timeout.
    init(on loop: EventLoop, isOverdue: @escaping () -> Bool, failOver: @escaping () -> Void) {
        self.loop = loop
        self.isOverdue = isOverdue
        self.failOver = failOver
        timer.arm(Self.interval)
    }

    private func check() {
        timer.arm(Self.interval)
        overdueSince = isOverdue() ? overdueSince ?? loop.now : nil
        if let overdueSince, loop.now &- overdueSince >= Self.timeout { failOver() }
    }
}
