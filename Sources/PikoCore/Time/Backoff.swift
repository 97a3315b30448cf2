// SPDX-License-Identifier: MIT
// Computes the delay before the next retry: exponential backoff with full jitter.
// A value; the caller passes in the randomness. Any thread.

/// Returns delays between 0 and a maximum that doubles with each retry, by default from 100 ms up to 15 s, so that
/// thousands of agents do not reconnect at the same moment after a node has failed.
public struct Backoff: Sendable {
    public static let floor: TimeAmount = .milliseconds(100)
    public static let ceiling: TimeAmount = .seconds(15)

    private let first: TimeAmount
    public var maximum: TimeAmount
    private var limit: TimeAmount

    public init(from first: TimeAmount = floor, to maximum: TimeAmount = ceiling) {
        self.first = first
        self.maximum = maximum
        limit = first
    }

    public var hasGrown: Bool { limit > first }

    /// For a caller that counts the retries itself.
    public func delay(afterRetries count: Int) -> TimeAmount { min(limit * (1 << UInt64(min(count, 32))), maximum) }

    /// Returns the time to wait now, and doubles the maximum for the next retry.
    /// - Parameters:
    ///   - fraction: random, 0 to 1: the part of the current maximum to wait.
    ///   - least: raises the maximum to at least this, for this call only.
    ///   - most: limits the maximum to this, for this call only.
    public mutating func next(_ fraction: Double, atLeast least: TimeAmount = .zero, atMost most: TimeAmount = .max)
        -> TimeAmount
    {
        defer { limit = delay(afterRetries: 1) }
        return min(max(limit, least), most).scaled(by: fraction)
    }

    /// Like `next`, but at least half of the current maximum.
    public mutating func nextWithEqualJitter(_ fraction: Double) -> TimeAmount {
        let half = next(1) / 2
        return half + half.scaled(by: fraction)
    }

    /// Resets the delay to the shortest one. Call it after a success.
    public mutating func reset() { limit = first }
}
