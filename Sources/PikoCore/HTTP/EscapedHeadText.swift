// SPDX-License-Identifier: MIT
// The text of an outgoing HTTP head, in which no value can end a line. A plain value.

/// An HTTP head, or some of its lines, that is safe from header injection.
///
/// A CR or LF in a name, value or target lets its author add fields, or a whole second request. So line ends can come
/// only from string literals in our source: there is no initializer that takes a String, and every interpolated value
/// has its CR, LF and NUL percent-encoded. Peers' text is also validated where it enters; this type is the second line
/// of defence.
public struct EscapedHeadText: ExpressibleByStringInterpolation, Equatable, Sendable {
    /// UTF-8. An append to a String costs several times as much.
    public private(set) var bytes: [UInt8] = []

    public init() {}

    public init(stringLiteral literal: StaticString) {
        append(literal: literal)
    }

    public init(stringInterpolation: StringInterpolation) {
        self = stringInterpolation.head
    }

    /// One line for each field.
    public init(fields: [(name: String, value: String)]) {
        if !fields.isEmpty { bytes.reserveCapacity(64 * fields.count) }
        for (name, value) in fields {
            append(escaping: name)
            append(literal: ": ")
            append(escaping: value)
            append(literal: "\r\n")
        }
    }

    /// - Parameter lines: of the form "Name: value", without line ends.
    public init(lines: [String]) {
        for line in lines { self += "\(line)\r\n" }
    }

    public var text: String { String(decoding: bytes, as: UTF8.self) }
    public var isEmpty: Bool { bytes.isEmpty }

    public static func += (head: inout Self, more: Self) {
        head.bytes += more.bytes
    }

    private mutating func append(literal: StaticString) {
        literal.withUTF8Buffer { if !$0.isEmpty { bytes += $0 } }
    }

    private mutating func append(escaping value: String) {
        var value = value
        value.withUTF8 {
            if ByteClass.hasControl(UnsafeRawBufferPointer($0)) { bytes += Self.escaped($0) } else { bytes += $0 }
        }
    }

    public struct StringInterpolation: StringInterpolationProtocol {
        fileprivate var head: EscapedHeadText = EscapedHeadText()

        public init(literalCapacity: Int, interpolationCount: Int) {
            head.bytes.reserveCapacity(literalCapacity + 32 * interpolationCount)
        }

        public mutating func appendLiteral(_ literal: StaticString) { head.append(literal: literal) }

        public mutating func appendInterpolation(_ literal: StaticString) { appendLiteral(literal) }

        public mutating func appendInterpolation(_ lines: EscapedHeadText) { head += lines }

        public mutating func appendInterpolation(_ value: some CustomStringConvertible) {
            head.append(escaping: value.description)
        }
    }

    /// The bytes with CR, LF and NUL percent-encoded.
    static func escaped(_ bytes: some Sequence<UInt8>) -> [UInt8] {
        var escaped: [UInt8] = []
        escaped.reserveCapacity(bytes.underestimatedCount)
        for byte in bytes {
            switch byte {
            case 0: escaped += "%00".utf8
            case ByteClass.lineFeed: escaped += "%0A".utf8
            case ByteClass.carriageReturn: escaped += "%0D".utf8
            default: escaped.append(byte)
            }
        }
        return escaped
    }
}
