// SPDX-License-Identifier: MIT
// A timer wheel: tracks the deadlines of all connections of a proxy with a single timer of the loop. Moving a deadline
// later is free: the holder is checked at the earlier time and then put into the right slot. Loop-confined.

import PikoCore
import PikoEngine

/// An object with a deadline.
protocol DeadlineHolder: AnyObject {
    /// `.distantFuture`: no deadline. Call `schedule` if that makes the position late.
    var deadline: Deadline { get }
    /// Managed by the wheel.
    var wheelPosition: WheelPosition { get set }
    func deadlineDidPass()
}

/// The position of a holder in the wheel.
struct WheelPosition {
    private static var tickLength: TimeAmount { .milliseconds(32) }

    fileprivate static func tick(at time: Deadline) -> UInt64 { time.uptime.milliseconds / tickLength.milliseconds }
    fileprivate static func start(of tick: UInt64) -> Deadline { Deadline(uptime: tickLength * tick) }

    /// The tick at which the holder is checked; `.max` if it is not in the wheel.
    var tick = UInt64.max
    var index = 0

    /// Whether a holder at this position would be checked too late for its deadline.
    func isLate(for deadline: Deadline) -> Bool {
        tick == .max ? deadline != .distantFuture : Self.start(of: tick) > deadline
    }
}

/// Calls holders within one tick after their deadlines. Retains a holder until `remove`, or until it is checked and has
/// no deadline.
final class DeadlineWheel<Holder: DeadlineHolder> {
    private let loop: EventLoop
    private var slots: [[Holder]]
    private var visiting: [Holder] = []
    private var timer: Timer?
    /// The last tick that was checked, and the next one that the timer is armed for.
    private var visited: UInt64
    private var armed = UInt64.max

    init(loop: EventLoop, slots: Int = 256) {
        self.loop = loop
        self.slots = Array(repeating: [], count: slots)
        visited = WheelPosition.tick(at: loop.now)
        timer = Timer(on: loop) { [unowned self] in visit() }
    }

    /// Schedules a holder's deadline. Needed only if its position is late.
    func schedule(_ holder: Holder) {
        if holder.wheelPosition.isLate(for: holder.deadline) { put(holder) }
    }

    /// Removes a holder from the wheel.
    func remove(_ holder: Holder) {
        let position = holder.wheelPosition
        guard position.tick != .max else { return }
        holder.wheelPosition = WheelPosition()
        let slot = slotIndex(position.tick)
        let last = slots[slot].removeLast()
        guard last !== holder else { return }
        last.wheelPosition.index = position.index
        slots[slot][position.index] = last
    }

    private func slotIndex(_ tick: UInt64) -> Int { Int(tick % UInt64(slots.count)) }

    private func put(_ holder: Holder) {
        remove(holder)
        let base = max(visited, WheelPosition.tick(at: loop.now))
        let due = WheelPosition.tick(at: holder.deadline) + 1
        let tick = min(max(due, base + 1), base + UInt64(slots.count) - 1)
        let slot = slotIndex(tick)
        holder.wheelPosition = WheelPosition(tick: tick, index: slots[slot].count)
        slots[slot].append(holder)
        if tick < armed { arm(tick) }
    }

    private func arm(_ tick: UInt64) {
        armed = tick
        timer?.arm(WheelPosition.start(of: tick) - loop.now)
    }

    /// Checks all holders whose tick has passed.
    private func visit() {
        armed = .max
        let now = loop.now
        let tick = WheelPosition.tick(at: now)
        let first = max(visited + 1, tick >= UInt64(slots.count) ? tick - UInt64(slots.count) + 1 : 0)
        if first <= tick {
            for each in first...tick { visit(slotIndex(each), at: now, tick) }
        }
        rearm(after: tick)
    }

    private func visit(_ slot: Int, at now: Deadline, _ tick: UInt64) {
        guard !slots[slot].isEmpty else { return }
        swap(&slots[slot], &visiting)
        for holder in visiting { holder.wheelPosition = WheelPosition() }
        visited = max(visited, tick)
        for holder in visiting {
            if holder.deadline <= now { holder.deadlineDidPass() }
            schedule(holder)
        }
        visiting.removeAll(keepingCapacity: true)
    }

    private func rearm(after tick: UInt64) {
        visited = max(visited, tick)
        for next in (visited + 1)..<(visited + UInt64(slots.count)) where !slots[slotIndex(next)].isEmpty {
            if next < armed { arm(next) }
            return
        }
    }
}
