// SPDX-License-Identifier: MIT
// Reads the path of a request target as leniently as services do, so that a check sees where the path leads, whatever
// its spelling. Pure, without allocation.

/// The segments of a path, up to its query. `%2e` is a dot; `\`, `%2f` and `%5c` separate segments like `/`; anything
/// after a `;` in a segment is ignored.
struct PathSegmentIterator {
    private let target: UnsafeRawBufferPointer
    /// Where the next segment begins.
    private(set) var position = 0
    private var isDone = false

    init(_ target: UnsafeRawBufferPointer) { self.target = target }

    /// Returns the next segment, or nil after the last one. A path that begins with a slash has an empty one first.
    /// - Parameter keep: called with each decoded byte of the segment's name.
    mutating func next(_ keep: (UInt8) -> Void = { _ in }) -> PathSegmentClassifier? {
        if isDone { return nil }
        var segment = PathSegmentClassifier()
        while position < target.count, target[position] != UInt8(ascii: "?") {
            let byte = nextDecodedByte()
            if byte == ByteClass.slash || byte == UInt8(ascii: "\\") { return segment }
            if segment.appendToName(byte) { keep(byte) }
        }
        isDone = true
        return segment
    }

    /// Returns the next byte without its percent-encoding, and moves past it.
    private mutating func nextDecodedByte() -> UInt8 {
        defer { position += 1 }
        guard let decoded = PercentEncoding.byte(at: position, in: target) else { return target[position] }
        position += 2
        return decoded
    }
}

/// Classifies one segment of a path, byte by byte: a dot segment, `_piko`, or another name.
struct PathSegmentClassifier {
    private static let reserved: StaticString = "_piko"

    private var count = 0
    private var dots = 0
    private var isParameter = false
    private var spellsReserved = true

    /// Returns whether the byte belongs to the name, and not to a parameter after a `;`.
    fileprivate mutating func appendToName(_ byte: UInt8) -> Bool {
        if byte == UInt8(ascii: ";") { isParameter = true }
        if isParameter { return false }
        if byte == ByteClass.dot { dots += 1 }
        if count >= Self.reserved.utf8CodeUnitCount || Self.reserved.utf8Start[count] != byte { spellsReserved = false }
        count += 1
        return true
    }

    /// How the segment changes the directory depth: 1 for a name, 0 for an empty segment or `.`, and -1 for `..`.
    var depth: Int {
        if count > dots || dots > 2 { return 1 }
        return dots == 2 ? -1 : 0
    }

    /// Whether the segment is `_piko`.
    var isReserved: Bool { spellsReserved && count == Self.reserved.utf8CodeUnitCount }
}
