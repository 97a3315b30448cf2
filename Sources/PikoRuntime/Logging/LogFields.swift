// SPDX-License-Identifier: MIT
// Reads the fields of a JSON line that LogLine has written. Pure. It expects only what LogLine writes, but it never
// fails: other bytes give odd fields at worst. Escaped control characters stay escaped, so the values are safe to print
// on a terminal.

import PikoCore

/// The fields of one log line in their order. Fields of a nested object have a path such as "request.status". Most
/// lines show few of their fields, so a value is decoded only when it is read.
struct LogFields {
    typealias Field = (path: String, value: String)

    private struct Position {
        /// The position of the enclosing object in `positions`; -1 for none.
        let parent: Int
        let key: Range<Int>
        let pathLength: Int
        let isObject: Bool

        /// Behind the quote and the colon.
        var value: Int { key.upperBound + 2 }
    }

    private let line: [UInt8]
    private var positions: [Position] = []

    init(_ line: UnsafeRawBufferPointer) {
        self.line = Array(line)
        positions.reserveCapacity(24)
        var reader = Reader(bytes: line, at: 0)
        findFields(&reader, in: -1)
    }

    private mutating func findFields(_ reader: inout Reader, in parent: Int) {
        let prefixLength = parent < 0 ? 0 : positions[parent].pathLength + 1
        reader.at += 1
        while let byte = reader.next, byte != UInt8(ascii: "}"), byte != UInt8(ascii: "\n") {
            if byte == UInt8(ascii: ",") { reader.at += 1 }
            let key = reader.skipText()
            reader.at += 1  // the colon
            let isObject = reader.next == UInt8(ascii: "{")
            positions.append(
                Position(parent: parent, key: key, pathLength: prefixLength + key.count, isObject: isObject))
            if isObject { findFields(&reader, in: positions.count - 1) } else { reader.skipValue() }
        }
        reader.at += 1
    }

    var all: [Field] { positions.filter { !$0.isObject }.map { (path(of: $0), value(of: $0)) } }

    /// The value of a field; nil if the line does not have it.
    subscript(path: String) -> String? {
        var path = path
        let found = path.withUTF8 { path in
            positions.first { $0.pathLength == path.count && !$0.isObject && isPath(path, of: $0) }
        }
        return found.map(value(of:))
    }

    private func isPath(_ path: UnsafeBufferPointer<UInt8>, of position: Position) -> Bool {
        let start = position.pathLength - position.key.count
        for (offset, at) in position.key.enumerated() where path[start + offset] != line[at] { return false }
        guard position.parent >= 0 else { return true }
        return path[start - 1] == UInt8(ascii: ".") && isPath(path, of: positions[position.parent])
    }

    private func path(of position: Position) -> String {
        let key = line.withUnsafeBytes { Reader(bytes: $0, at: 0).text(in: position.key) }
        return position.parent < 0 ? key : "\(path(of: positions[position.parent])).\(key)"
    }

    private func value(of position: Position) -> String {
        line.withUnsafeBytes {
            var reader = Reader(bytes: $0, at: position.value)
            return reader.readValue()
        }
    }

    private struct Reader {
        let bytes: UnsafeRawBufferPointer
        var at: Int

        var next: UInt8? { at < bytes.count ? bytes[at] : nil }

        /// Returns what lies between the quotes.
        mutating func skipText() -> Range<Int> {
            let start = min(at + 1, bytes.count)
            var end = start
            while end < bytes.count, bytes[end] != UInt8(ascii: "\"") {
                end &+= bytes[end] == UInt8(ascii: "\\") ? 2 : 1
            }
            at = end + 1
            return start..<min(end, bytes.count)
        }

        mutating func skipValue() {
            switch next {
            case UInt8(ascii: "\""): _ = skipText()
            case UInt8(ascii: "["): forEachElement { _ in }
            default: while let byte = next, byte != UInt8(ascii: ","), byte != UInt8(ascii: "}") { at += 1 }
            }
        }

        private mutating func forEachElement(_ body: (Range<Int>) -> Void) {
            at += 1
            while let byte = next, byte != UInt8(ascii: "]") {
                if byte == UInt8(ascii: ",") { at += 1 } else { body(skipText()) }
            }
            at += 1
        }

        mutating func readValue() -> String {
            switch next {
            case nil: return ""
            case UInt8(ascii: "\""):
                let range = skipText()
                return text(in: range)
            case UInt8(ascii: "["):
                var elements: [Range<Int>] = []
                forEachElement { elements.append($0) }
                return elements.map(text(in:)).joined(separator: ", ")
            default:
                let start = at
                skipValue()
                return String(decoding: UnsafeRawBufferPointer(rebasing: bytes[start..<at]), as: UTF8.self)
            }
        }

        /// Only quotes and backslashes lose their escapes.
        func text(in range: Range<Int>) -> String {
            let quoted = UnsafeRawBufferPointer(rebasing: bytes[range])
            if Self.isPlain(quoted) { return String(decoding: quoted, as: UTF8.self) }

            var text: [UInt8] = []
            var isEscaped = false
            for byte in quoted {
                if isEscaped, byte == UInt8(ascii: "\"") || byte == UInt8(ascii: "\\") { text.removeLast() }
                isEscaped = !isEscaped && byte == UInt8(ascii: "\\")
                text.append(byte)
            }
            return UntrustedText.escaped(String(decoding: text, as: UTF8.self), for: .terminal)
        }

        /// Whether the text is printable ASCII without a backslash, or a duration in microseconds.
        private static func isPlain(_ text: UnsafeRawBufferPointer) -> Bool {
            text.allSatisfy { $0 &- 0x20 < 0x5F && $0 != UInt8(ascii: "\\") }
                || text.drop { $0 &- 0x30 < 10 || $0 == UInt8(ascii: ".") }.elementsEqual("µs".utf8)
        }
    }
}
