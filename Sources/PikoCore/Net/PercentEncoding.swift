// SPDX-License-Identifier: MIT
// Percent-encoding of a path segment (RFC 3986 2.1, 3.3).

/// Percent-encodes the bytes that are not allowed in a path segment, and decodes them.
public enum PercentEncoding {
    public static func pathSegment(_ text: String) -> String { encode(text, keeping: isUnreserved) }

    static func encode(_ text: String, keeping isKept: (UInt8) -> Bool) -> String {
        var out: [UInt8] = []
        for byte in text.utf8 {
            if isKept(byte) {
                out.append(byte)
            } else {
                out += [UInt8(ascii: "%"), Hex.uppercaseDigit(byte >> 4), Hex.uppercaseDigit(byte & 15)]
            }
        }
        return String(decoding: out, as: UTF8.self)
    }

    /// Decodes a segment. Returns nil if a percent sign is not followed by two hex digits.
    public static func decode(_ segment: some Sequence<UInt8>) -> [UInt8]? {
        var out: [UInt8] = []
        var bytes = segment.makeIterator()
        while let byte = bytes.next() {
            guard byte == UInt8(ascii: "%") else {
                out.append(byte)
                continue
            }
            guard let high = bytes.next().flatMap(value), let low = bytes.next().flatMap(value) else { return nil }
            out.append(high << 4 | low)
        }
        return out
    }

    /// Decodes the valid escapes, and leaves other percent signs.
    static func decodeLeniently(_ text: [UInt8]) -> [UInt8] {
        text.withUnsafeBytes { text in
            var (out, at) = ([UInt8](), 0)
            while at < text.count {
                let decoded = byte(at: at, in: text)
                out.append(decoded ?? text[at])
                at += decoded == nil ? 1 : 3
            }
            return out
        }
    }

    /// The byte that the escape at this index stands for; nil if there is no valid one.
    static func byte(at index: Int, in text: UnsafeRawBufferPointer) -> UInt8? {
        guard text[index] == UInt8(ascii: "%"), index + 2 < text.count, let high = value(text[index + 1]),
            let low = value(text[index + 2])
        else { return nil }
        return high << 4 | low
    }

    private static func isUnreserved(_ byte: UInt8) -> Bool {
        ByteClass.isAlphanumeric(byte) || "-._~".utf8.contains(byte)
    }

    /// The value of a hex digit.
    static func value(_ digit: UInt8) -> UInt8? {
        switch digit {
        case 0x30...0x39: digit - 0x30
        case 0x41...0x46: digit - 0x37
        case 0x61...0x66: digit - 0x57
        default: nil
        }
    }
}
