// SPDX-License-Identifier: MIT
// Reads the fields of a JSON line that LogLine has written. Pure. It expects only what LogLine writes, but it never
// fails: other bytes give odd fields at worst. Escaped control characters stay escaped, so the values are safe to print
// on a terminal.

import PikoCore

/// The fields of one log line in their order. Fields of a nested object have a path such as "request.status".
struct LogFields {
    typealias Field = (path: String, value: String)

    private(set) var all: [Field] = []

    init(_ line: UnsafeRawBufferPointer) {
        var reader = Reader(bytes: line)
        reader.readObject("")
        all = reader.fields
    }

    /// The value of a field; nil if the line does not have it.
    subscript(path: String) -> String? { all.first { $0.path == path }?.value }

    private struct Reader {
        let bytes: UnsafeRawBufferPointer
        var at = 0
        var fields: [Field] = []

        private var next: UInt8? { at < bytes.count ? bytes[at] : nil }

        mutating func readObject(_ prefix: String) {
            at += 1
            while let byte = next, byte != UInt8(ascii: "}"), byte != UInt8(ascii: "\n") {
                if byte == UInt8(ascii: ",") {
                    at += 1
                    continue
                }
                let path = prefix + readText()
                at += 1  // the colon
                if next == UInt8(ascii: "{") { readObject(path + ".") } else { fields.append((path, readValue())) }
            }
            at += 1
        }

        private mutating func readValue() -> String {
            switch next {
            case nil: return ""
            case UInt8(ascii: "\""): return readText()
            case UInt8(ascii: "["): return readList()
            default:
                let start = at
                while let byte = next, byte != UInt8(ascii: ","), byte != UInt8(ascii: "}") { at += 1 }
                return String(decoding: bytes[start..<at], as: UTF8.self)
            }
        }

        private mutating func readList() -> String {
            at += 1
            var elements: [String] = []
            while let byte = next, byte != UInt8(ascii: "]") {
                if byte == UInt8(ascii: ",") { at += 1 } else { elements.append(readText()) }
            }
            at += 1
            return elements.joined(separator: ", ")
        }

        /// Reads a quoted text. Only quotes and backslashes lose their escapes.
        private mutating func readText() -> String {
            at += 1
            var text: [UInt8] = []
            while let byte = next, byte != UInt8(ascii: "\"") {
                at += 1
                guard byte == UInt8(ascii: "\\"), let escaped = next else {
                    text.append(byte)
                    continue
                }
                at += 1
                let isPlain = escaped == UInt8(ascii: "\"") || escaped == UInt8(ascii: "\\")
                text += isPlain ? [escaped] : [byte, escaped]
            }
            at += 1
            return UntrustedText.escaped(String(decoding: text, as: UTF8.self), for: .terminal)
        }
    }
}
