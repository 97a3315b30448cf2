// SPDX-License-Identifier: MIT
// Computes the delay before the next retry: exponential backoff with full jitter.
// A value; the caller passes in the randomness. Any thread.

import PikoCore

/// Returns delays between 0 and a maximum that doubles with each retry, from 100 ms up to 15 s, so that thousands of
/// agents do not reconnect at the same moment after a node has failed.
public struct Backoff: Sendable {
    public static let floor: TimeAmount = .milliseconds(100)
    public static let ceiling: TimeAmount = .seconds(15)

    private var limit = Backoff.floor

    public init() {}

    /// Returns the time to wait now, and doubles the maximum for the next retry.
    /// - Parameters:
    ///   - fraction: random, 0 to 1: the part of the current maximum to wait.
    ///   - least: raises the maximum to at least this, for this call only.
    ///   - most: limits the maximum to this, for this call only.
    public mutating func next(_ fraction: Double, atLeast least: TimeAmount = floor, atMost most: TimeAmount = ceiling)
        -> TimeAmount
    {
        defer { limit = min(limit * 2, Self.ceiling) }
        return min(max(limit, least), most).scaled(by: fraction)
    }

    /// Resets the delay to the shortest one. Call it after a success.
    public mutating func reset() { limit = Self.floor }
}
