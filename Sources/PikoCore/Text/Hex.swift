// SPDX-License-Identifier: MIT
// Writes bytes as hexadecimal digits (RFC 4648 8). Pure.

public enum Hex {
    /// Returns two lower-case digits for each byte.
    public static func encode(_ bytes: some Sequence<UInt8>) -> String {
        var digits: [UInt8] = []
        digits.reserveCapacity(2 * bytes.underestimatedCount)
        for byte in bytes {
            digits.append(digit(byte >> 4))
            digits.append(digit(byte & 15))
        }
        return String(decoding: digits, as: UTF8.self)
    }

    /// The lower-case ASCII digit for a value from 0 to 15.
    @inlinable public static func digit(_ nibble: UInt8) -> UInt8 {
        assert(nibble < 16)
        return nibble < 10 ? 0x30 + nibble : 0x57 + nibble
    }

    /// The upper-case ASCII digit for a value from 0 to 15, as percent-encoding uses it (RFC 3986 2.1).
    static func uppercaseDigit(_ nibble: UInt8) -> UInt8 {
        assert(nibble < 16)
        return nibble < 10 ? 0x30 + nibble : 0x37 + nibble
    }
}
