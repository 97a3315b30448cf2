// SPDX-License-Identifier: MIT
// Base64 (RFC 4648). Pure, safe on arbitrary bytes.

/// The standard alphabet (RFC 4648 4). Padding is written, and optional when read.
package enum Base64 {
    private static let alphabet: Base64Alphabet = Base64Alphabet(endingWith: "+/")

    static func encode(_ bytes: [UInt8]) -> String {
        alphabet.encode(bytes) + String(repeating: "=", count: (3 - bytes.count % 3) % 3)
    }

    package static func decode(_ text: [UInt8]) -> [UInt8]? {
        let padding = text.reversed().prefix { $0 == UInt8(ascii: "=") }.count
        return padding == 0 || text.count % 4 == 0 && padding <= 2 ? alphabet.decode(text.dropLast(padding)) : nil
    }
}

/// The alphabet for URLs, without padding (RFC 4648 5, RFC 7515 2).
package enum Base64URL {
    private static let alphabet: Base64Alphabet = Base64Alphabet(endingWith: "-_")

    package static func encode(_ bytes: [UInt8]) -> String { alphabet.encode(bytes) }

    package static func decode(_ text: some Collection<UInt8>) -> [UInt8]? { alphabet.decode(Array(text)[...]) }

    package static func decode(_ text: ArraySlice<UInt8>) -> [UInt8]? { alphabet.decode(text) }
}

private struct Base64Alphabet {
    private let digits: [UInt8]
    /// Negative for other characters than digits.
    private var values: [Int32] = Array(repeating: -1, count: 256)

    init(endingWith last: String) {
        digits = Array("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789\(last)".utf8)
        for (value, digit) in digits.enumerated() { values[Int(digit)] = Int32(value) }
    }

    func encode(_ bytes: [UInt8]) -> String {
        let text = stride(from: 0, to: 8 * bytes.count, by: 6).map { bit -> UInt8 in
            let next = bit / 8 + 1 < bytes.count ? bytes[bit / 8 + 1] : 0
            return digits[(Int(bytes[bit / 8]) << 8 | Int(next)) >> (10 - bit % 8) & 63]
        }
        return String(decoding: text, as: UTF8.self)
    }

    /// Returns nil for any other character, a length that no bytes encode to, and unused bits that are not zero: each
    /// value has one spelling.
    func decode(_ text: ArraySlice<UInt8>) -> [UInt8]? {
        guard text.count % 4 != 1 else { return nil }
        var validity: Int32 = 0

        let bytes = [UInt8](unsafeUninitializedCapacity: text.count * 3 / 4) { bytes, count in
            values.withUnsafeBufferPointer { values in
                text.withUnsafeBufferPointer { validity = Self.decode($0, by: values, into: bytes) }
            }
            count = text.count * 3 / 4
        }
        return validity < 0 ? nil : bytes
    }

    /// Returns a negative number if the text is invalid.
    private static func decode(
        _ text: UnsafeBufferPointer<UInt8>, by values: UnsafeBufferPointer<Int32>,
        into bytes: UnsafeMutableBufferPointer<UInt8>
    ) -> Int32 {
        func value(_ at: Int) -> Int32 { values[Int(text[at])] }
        var (at, count, validity): (Int, Int, Int32) = (0, 0, 0)

        while at &+ 4 <= text.count {
            let high: Int32 = value(at) &<< 18 | value(at &+ 1) &<< 12
            let bits: Int32 = high | value(at &+ 2) &<< 6 | value(at &+ 3)
            validity |= bits
            bytes[count] = UInt8(truncatingIfNeeded: bits >> 16)
            bytes[count &+ 1] = UInt8(truncatingIfNeeded: bits >> 8)
            bytes[count &+ 2] = UInt8(truncatingIfNeeded: bits)
            at &+= 4
            count &+= 3
        }
        guard at < text.count else { return validity }

        let hasThird: Bool = at + 2 < text.count
        let high: Int32 = value(at) &<< 18 | value(at + 1) &<< 12
        let bits: Int32 = hasThird ? high | value(at + 2) &<< 6 : high
        bytes[count] = UInt8(truncatingIfNeeded: bits >> 16)
        if hasThird { bytes[count + 1] = UInt8(truncatingIfNeeded: bits >> 8) }
        return bits & (hasThird ? 0xFF : 0xFFFF) == 0 ? validity | bits : -1
    }
}
