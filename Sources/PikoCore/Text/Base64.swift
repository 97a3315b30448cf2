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
}

private struct Base64Alphabet {
    private let digits: [UInt8]
    private var values: [UInt8?] = Array(repeating: nil, count: 256)

    init(endingWith last: String) {
        digits = Array("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789\(last)".utf8)
        for (value, digit) in digits.enumerated() { values[Int(digit)] = UInt8(value) }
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
        var bytes: [UInt8] = []
        bytes.reserveCapacity(text.count * 3 / 4)
        var bits: UInt32 = 0
        var count = 0
        for digit in text {
            guard let value = values[Int(digit)] else { return nil }
            bits = bits << 6 | UInt32(value)
            count += 6
            guard count >= 8 else { continue }
            count -= 8
            bytes.append(UInt8(truncatingIfNeeded: bits >> count))
        }
        return count < 6 && bits & (1 << count - 1) == 0 ? bytes : nil
    }
}
