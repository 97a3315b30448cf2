// SPDX-License-Identifier: MIT
// A point in time on the monotonic clock. Pure: `EventLoop.now` reads the clock.

/// A point in time, past or future, that is valid only on this machine and until it reboots. Arithmetic saturates.
public struct Deadline: Hashable, Comparable, Sendable {
    /// The time since the clock's origin.
    public let uptime: TimeAmount

    @inlinable public init(uptime: TimeAmount) { self.uptime = uptime }

    @inlinable public static var distantPast: Self { Self(uptime: .zero) }
    @inlinable public static var distantFuture: Self { Self(uptime: .max) }

    @inlinable public static func < (left: Self, right: Self) -> Bool { left.uptime < right.uptime }
    @inlinable public static func == (left: Self, right: Self) -> Bool { left.uptime == right.uptime }
    @inlinable public static func + (time: Self, amount: TimeAmount) -> Self { Self(uptime: time.uptime + amount) }
    @inlinable public static func - (time: Self, amount: TimeAmount) -> Self { Self(uptime: time.uptime - amount) }
    @inlinable public static func += (time: inout Self, amount: TimeAmount) { time = time + amount }

    /// Zero if `earlier` is not earlier.
    @inlinable public static func - (later: Self, earlier: Self) -> TimeAmount { later.uptime - earlier.uptime }
}
