// SPDX-License-Identifier: MIT
// Decides whether the bytes for a target that has not responded are a loss, which fails the command. Pure.

import PikoCore

/// A connect that has succeeded only because its hold was over.
///
/// A client that sends one way cannot notice that the dial fails later. But a driver greets each member of its cluster,
/// and its job must succeed while one of them is powered off. Another host with the same port counts as a member.
struct SilentMember {
    /// A client that stays this long has waited for a response.
    private static let minWait: TimeAmount = .milliseconds(500)

    private let target: NetworkTarget
    private let connectedAt: Deadline
    private var hadOpenPeer: Bool = false

    init(_ target: NetworkTarget, beside open: [NetworkTarget], now: Deadline) {
        self.target = target
        connectedAt = now
        hadOpenPeer = open.contains(where: isPeer)
    }

    /// Only a member's response shows that the protocol has one, which the client can have missed here.
    func wasProbed(until end: Deadline, responded: Set<NetworkTarget>) -> Bool {
        responded.contains(where: isPeer) && (hadOpenPeer || end - connectedAt >= Self.minWait)
    }

    private func isPeer(_ other: NetworkTarget) -> Bool { other.port == target.port && other.host != target.host }
}
