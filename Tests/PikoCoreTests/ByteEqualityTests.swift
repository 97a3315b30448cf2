// SPDX-License-Identifier: MIT
// The comparison of tokens and names.

import Testing

@testable import PikoCore

struct ByteEqualityTests {
    private func areSame(_ one: [UInt8], _ other: [UInt8]) -> Bool {
        one.withUnsafeBytes { one in other.withUnsafeBytes { one.hasSameBytes(as: $0) } }
    }

    @Test("every byte counts, and so does the length")
    func everyByte() {
        for count in 0...25 {
            let bytes = (0..<count).map { UInt8($0) }
            #expect(areSame(bytes, bytes.map { $0 }))
            #expect(!areSame(bytes, bytes + [0]))

            for index in bytes.indices {
                var changed = bytes
                changed[index] ^= 0x80
                #expect(!areSame(bytes, changed))
            }
        }
    }
}
