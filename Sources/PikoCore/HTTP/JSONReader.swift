// SPDX-License-Identifier: MIT
// Parses JSON (RFC 8259) and keeps the order of fields, which JSONDecoder does not. Pure, safe for arbitrary bytes, and
// linear in the size of the input.

extension JSONValue {
    /// Returns nil if the bytes are not one JSON value. Numbers become `literal`, so they keep their spelling.
    public init?(parsing bytes: [UInt8]) {
        let value = bytes.withUnsafeBytes { bytes in
            var reader = JSONReader(bytes: bytes)
            return reader.document()
        }
        guard let value else { return nil }
        self = value
    }

    /// The first field of an object with this name.
    public subscript(name: String) -> JSONValue? {
        guard case .object(let fields) = self else { return nil }
        return fields.first { $0.0 == name }?.1
    }

    public var string: String? { if case .text(let text) = self { text } else { nil } }
    public var elements: [JSONValue]? { if case .list(let values) = self { values } else { nil } }

    /// nil unless it is a whole number that is not negative.
    public var unsigned: UInt64? {
        switch self {
        case .number(let number): number
        case .literal(let text): UInt64(text)
        default: nil
        }
    }
}

private struct JSONReader {
    private static let maxDepth = 64
    private static let quote = UInt8(ascii: "\"")
    private static let backslash = UInt8(ascii: "\\")

    let bytes: UnsafeRawBufferPointer
    var at = 0

    /// 0 at the end, which no rule accepts.
    private var next: UInt8 { at < bytes.count ? bytes[at] : 0 }

    mutating func document() -> JSONValue? {
        let value = value(depth: 0)
        skipSpace()
        return at == bytes.count ? value : nil
    }

    private mutating func skipSpace() {
        while next == 0x20 || next == 0x0A || next == 0x0D || next == 0x09 { at += 1 }
    }

    private mutating func take(_ character: Unicode.Scalar) -> Bool {
        guard UInt32(next) == character.value else { return false }
        at += 1
        return true
    }

    private mutating func takeAfterSpace(_ character: Unicode.Scalar) -> Bool {
        skipSpace()
        return take(character)
    }

    private mutating func take(word: String) -> Bool {
        guard bytes[at...].starts(with: word.utf8) else { return false }
        at += word.utf8.count
        return true
    }

    private mutating func value(depth: Int) -> JSONValue? {
        guard depth < Self.maxDepth else { return nil }
        skipSpace()
        switch Unicode.Scalar(next) {
        case "\"": return string().map { .text($0) }
        case "{": return object(depth: depth)
        case "[": return list(depth: depth)
        case "n": return take(word: "null") ? JSONValue.null : nil
        case "t": return take(word: "true") ? .flag(true) : nil
        case "f": return take(word: "false") ? .flag(false) : nil
        default: return number()
        }
    }

    private mutating func list(depth: Int) -> JSONValue? {
        at += 1
        var values: [JSONValue] = []
        if takeAfterSpace("]") { return .list(values) }
        repeat {
            guard let value = value(depth: depth + 1) else { return nil }
            values.append(value)
        } while takeAfterSpace(",")
        return take("]") ? .list(values) : nil
    }

    private mutating func object(depth: Int) -> JSONValue? {
        at += 1
        var fields: [(String, JSONValue)] = []
        if takeAfterSpace("}") { return .object(fields) }
        repeat {
            guard let name = string(), takeAfterSpace(":"), let value = value(depth: depth + 1) else { return nil }
            fields.append((name, value))
        } while takeAfterSpace(",")
        return take("}") ? .object(fields) : nil
    }

    private mutating func number() -> JSONValue? {
        let start = at
        _ = take("-")
        guard take("0") || digits() else { return nil }
        if take("."), !digits() { return nil }
        if take("e") || take("E") {
            if !take("+") { _ = take("-") }
            guard digits() else { return nil }
        }
        return .literal(text(from: start))
    }

    private mutating func digits() -> Bool {
        let start = at
        while next &- 0x30 < 10 { at += 1 }
        return at > start
    }

    private func text(from start: Int) -> String {
        String(decoding: UnsafeRawBufferPointer(rebasing: bytes[start..<at]), as: UTF8.self)
    }

    private mutating func string() -> String? {
        guard takeAfterSpace("\"") else { return nil }
        var result = ""
        while true {
            let start = at
            var byte = next
            while byte >= 0x20, byte != Self.quote, byte != Self.backslash {
                at += 1
                byte = next
            }
            result += text(from: start)
            if take("\"") { return result }
            guard take("\\"), let scalar = escaped() else { return nil }
            result.unicodeScalars.append(scalar)
        }
    }

    private mutating func escaped() -> Unicode.Scalar? {
        guard at < bytes.count else { return nil }
        let letter = Unicode.Scalar(next)
        at += 1
        switch letter {
        case "\"", "\\", "/": return letter
        case "b": return "\u{8}"
        case "f": return "\u{C}"
        case "n": return "\n"
        case "r": return "\r"
        case "t": return "\t"
        case "u": return codePoint()
        default: return nil
        }
    }

    /// A lone surrogate becomes U+FFFD.
    private mutating func codePoint() -> Unicode.Scalar? {
        guard let first = codeUnit() else { return nil }
        let afterFirst = at
        if first >> 10 == 0x36, take(word: "\\u"), let second = codeUnit(), second >> 10 == 0x37 {
            return Unicode.Scalar(0x10000 + ((first & 0x3FF) << 10 | second & 0x3FF))
        }
        at = afterFirst
        return Unicode.Scalar(first) ?? "\u{FFFD}"
    }

    private mutating func codeUnit() -> UInt32? {
        guard at + 4 <= bytes.count, next != UInt8(ascii: "+"), next != UInt8(ascii: "-") else { return nil }
        at += 4
        return UInt32(text(from: at - 4), radix: 16)
    }
}
