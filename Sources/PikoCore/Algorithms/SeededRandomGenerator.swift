// SPDX-License-Identifier: MIT
// Seeded random numbers, for gossip and for tests.

/// A small random number generator (SplitMix64). The same seed gives the same numbers.
public struct SeededRandomGenerator: RandomNumberGenerator, Sendable {
    private var state: UInt64

    public init(seed: UInt64) { state = seed }

    public mutating func next() -> UInt64 {
        state &+= 0x9E37_79B9_7F4A_7C15
        return StableHash.mix(state)
    }
}
