// SPDX-License-Identifier: MIT
// Makes lanes yield to tunnels when a proxy or an ingress limits connections. Any thread.

import PikoCore
import PikoEngine
import Synchronization

/// How many lanes a tunnel or a channel may have after a refusal. A value; the caller passes in the time.
///
/// The limit of a proxy is unknown, and other agents share it. So after a refusal, all lanes close for a time that
/// grows exponentially. Then, for a few minutes, lanes may use half of the connections that the proxy had accepted. The
/// rest stays free for tunnels, because a tunnel cannot evict the lanes of another process.
struct LaneThrottle {
    /// How long the halved limit applies after a pause. Another refusal in this time doubles the pause.
    private static let limitDuration: TimeAmount = .minutes(5)

    private var pauses = Backoff(from: .seconds(5), to: .minutes(5))
    private var pausedUntil: Deadline = .distantPast
    private var limitedUntil: Deadline = .distantPast
    /// The lanes that the proxy had accepted at the last refusal.
    private var accepted = 0

    /// A proxy has refused a connection while this many lanes were open. The caller closes them.
    mutating func recordRefusal(openLanes open: Int, now: Deadline) {
        guard now >= pausedUntil else { return }
        if now >= limitedUntil { pauses.reset() }
        pausedUntil = now + pauses.next(1)
        limitedUntil = pausedUntil + Self.limitDuration
        accepted = open
    }

    /// Counts a lane that opens during the pause as accepted: its dial began before the refusal.
    mutating func laneDidOpen(now: Deadline) {
        if now < pausedUntil { accepted += 1 }
    }

    func maxLanes(now: Deadline) -> Int {
        if now < pausedUntil { return 0 }
        return now < limitedUntil && accepted > 0 ? accepted / 2 : .max
    }
}

/// Reports to the lanes of all loops that a proxy has refused a dial of this process. Open lanes poll it.
struct ProxyRefusalMonitor {
    static let pollInterval: TimeAmount = .seconds(1)
    private static let count = Atomic<UInt64>(0)

    private var seen = ProxyRefusalMonitor.count.load(ordering: .relaxed)

    static func record() { count.add(1, ordering: .relaxed) }

    /// Returns whether there was a refusal since the last call.
    mutating func pollForNewRefusal() -> Bool {
        let before = seen
        seen = Self.count.load(ordering: .relaxed)
        return seen != before
    }
}

extension DialFailure {
    /// Whether a proxy or an ingress refused the dial, as it does at a connection limit. 502 and 504 mean that a node
    /// failed.
    var isRefusalByProxy: Bool {
        switch reason {
        case .proxy(_, .refused(let status, _, _)): status != 502 && status != 504
        case .proxy: true
        case .refused(let refusal): refusal.isForeign && [403, 429, 503].contains(refusal.status)
        case .transport, .malformed, .invalidUpgrade, .unsupported, .token: false
        }
    }

    /// Like `isRefusalByProxy`, for the dial of a lane. The tunnel works, so a connection that closes without a
    /// response has probably hit the limit of a TCP proxy.
    var isRefusalOfLane: Bool {
        guard let error = transportError else { return isRefusalByProxy }
        return [.reset, .truncated, .closed, .handshakeEnded].contains(error)
    }
}
