// SPDX-License-Identifier: MIT
// A hash that is the same in all processes and versions, unlike `Hasher`. Not cryptographic. Pure.

public enum StableHash {
    /// FNV-1a, then the finalizer of SplitMix64, so that similar texts get unrelated values.
    static func of(_ text: String) -> UInt64 { mix(fnv1a64(text)) }

    static func fnv1a32(_ text: String) -> UInt32 { fnv1a(text, basis: 0x811C_9DC5, prime: 0x100_0193) }
    public static func fnv1a64(_ text: String) -> UInt64 {
        fnv1a(text, basis: 0xCBF2_9CE4_8422_2325, prime: 0x100_0000_01B3)
    }

    private static func fnv1a<Hash: FixedWidthInteger>(_ text: String, basis: Hash, prime: Hash) -> Hash {
        text.utf8.reduce(basis) { ($0 ^ Hash($1)) &* prime }
    }

    /// The finalizer of SplitMix64.
    @inlinable public static func mix(_ number: UInt64) -> UInt64 {
        var hash = (number ^ (number >> 30)) &* 0xBF58_476D_1CE4_E5B9
        hash = (hash ^ (hash >> 27)) &* 0x94D0_49BB_1331_11EB
        return hash ^ (hash >> 31)
    }
}
