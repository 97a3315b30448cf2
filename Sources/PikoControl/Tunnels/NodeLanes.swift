// SPDX-License-Identifier: MIT
// Counts the lanes of a node's tunnels. Lanes take only what tunnels and clients leave: they are in no limit of those,
// and close when one is reached. Any thread.

import PikoCore
import PikoRuntime
import Synchronization

/// The number of lanes, and their metrics.
final class NodeLanes: Sendable {
    /// Time without new lanes after they had to give way.
    private static let pause: TimeAmount = .seconds(10)

    private let open = Atomic(0)
    private let pausedUntil = Atomic(Deadline.distantPast)
    private let maxOpen = Int(clamping: SystemLimits.descriptors / 4)
    fileprivate let opened = Counter("piko_upstreams_lanes_opened_total", "Lanes that agents have opened to this node.")
    fileprivate let broken = Counter(
        "piko_upstreams_lanes_broken_total", "Lanes that broke or timed out. Their streams continue in the tunnel.")

    var count: Int { open.load(ordering: .relaxed) }

    /// Counts a lane until `leave`. Returns false if there is no room.
    /// - Parameter room: how many more tunnels the node accepts.
    func enter(room: Int, now: Deadline) -> Bool {
        guard now >= pausedUntil.load(ordering: .relaxed) else { return false }
        guard open.add(1, ordering: .relaxed).newValue <= min(room, maxOpen) else {
            leave(isBroken: false)
            return false
        }
        opened.add()
        return true
    }

    func leave(isBroken: Bool) {
        open.subtract(1, ordering: .relaxed)
        if isBroken { broken.add() }
    }

    /// Refuses new lanes for a while. Returns whether the open ones have to be retired.
    func giveWay(now: Deadline) -> Bool {
        pausedUntil.exchange(now + Self.pause, ordering: .relaxed) <= now && count > 0
    }
}

extension PrometheusText {
    mutating func add(_ lanes: NodeLanes) {
        begin("piko_upstreams_lanes", .gauge, "Open lanes: extra connections for large transfers.")
        sample(lanes.count)
        add([lanes.opened, lanes.broken])
    }
}
