// SPDX-License-Identifier: MIT
// Compares bytes without the C library, for pure code. Any thread.

extension UnsafeRawBufferPointer {
    /// Compares eight bytes at a time. The time depends only on the length, so it also suits secrets.
    package func hasSameBytes(as other: UnsafeRawBufferPointer) -> Bool {
        guard count == other.count else { return false }

        var difference: UInt64 = 0
        var offset = 0
        while offset &+ 8 <= count {
            let word = loadUnaligned(fromByteOffset: offset, as: UInt64.self)
            difference |= word ^ other.loadUnaligned(fromByteOffset: offset, as: UInt64.self)
            offset &+= 8
        }
        while offset < count {
            difference |= UInt64(self[offset] ^ other[offset])
            offset &+= 1
        }
        return difference == 0
    }
}
