// SPDX-License-Identifier: MIT
// Finds the end of a gossip message on a connection. Messages have no length field, but each consists of a known number
// of MessagePack values. Looks at every byte once and does not decode the values; GossipMessage does. Pure, usable on
// any thread.

/// Finds the end of one message that arrives in pieces.
struct GossipMessageEnd: Sendable {
    private enum Shape { case blob, list, map }

    private enum Awaited {
        case kind
        case version
        case value
        /// The next bytes are a big-endian length.
        case length(left: Int, UInt64, Shape)
        /// The next bytes are the content of a value and can be skipped.
        case bytes(UInt64)
        /// The message is complete or invalid.
        case over
    }

    /// Maximum nesting of lists and maps, far more than any message has or the decoder accepts.
    private static let maxDepth = 32

    private var awaited: Awaited
    /// The number of values still to come, for the message and for each open list or map in it.
    private var open: [UInt64] = []

    private init(_ awaited: Awaited, values: UInt64) {
        self.awaited = awaited
        if values > 0 { open = [values] }
    }

    /// For a request with its kind and version: a join or leave. Any other kind ends only with the connection.
    static var ofRequest: GossipMessageEnd { GossipMessageEnd(.kind, values: 0) }

    /// For the reply to a join or a leave.
    static func ofReply(toJoin: Bool) -> GossipMessageEnd { GossipMessageEnd(.value, values: toJoin ? 2 : 1) }

    /// Processes the next bytes.
    /// - Returns: true if no more bytes can belong to the message, because it is complete or invalid.
    mutating func isOver(after piece: UnsafeRawBufferPointer) -> Bool {
        var at = 0
        while at < piece.count {
            if case .over = awaited { return true }
            if case .bytes(let left) = awaited {
                let step = Int(min(left, UInt64(piece.count - at)))
                at += step
                skip(left - UInt64(step))
            } else {
                take(piece[at])
                at += 1
            }
        }
        if case .over = awaited { return true }
        return false
    }

    private mutating func take(_ byte: UInt8) {
        switch awaited {
        case .kind: takeKind(byte)
        case .version: awaited = byte == 0 ? .value : .over
        case .value: takeTag(byte)
        case .length(let left, let value, let shape):
            let value = value << 8 | UInt64(byte)
            if left > 1 { awaited = .length(left: left - 1, value, shape) } else { begin(shape, value) }
        case .bytes, .over: break
        }
    }

    private mutating func takeKind(_ byte: UInt8) {
        awaited = .version
        switch GossipMessage.Kind(rawValue: byte) {
        case .join: open = [3]
        case .leave: open = [2]
        case .digest, .delta: open = [.max]
        case nil: awaited = .over
        }
    }

    private mutating func takeTag(_ tag: UInt8) {
        switch tag {
        case 0..<0x80, 0xE0...0xFF, 0xC0, 0xC2, 0xC3: endValue()
        case 0x80..<0x90: begin(.map, UInt64(tag & 15))
        case 0x90..<0xA0: begin(.list, UInt64(tag & 15))
        case 0xA0..<0xC0: begin(.blob, UInt64(tag & 31))
        case 0xCA...0xD3: takeNumber(tag)
        default: takeLong(tag)
        }
    }

    /// Skips a float, or a signed or unsigned integer of 1, 2, 4 or 8 bytes.
    private mutating func takeNumber(_ tag: UInt8) {
        skip(tag < 0xCC ? 4 << UInt64(tag - 0xCA) : 1 << UInt64((tag - 0xCC) & 3))
    }

    private mutating func takeLong(_ tag: UInt8) {
        switch tag {
        case 0xC4...0xC6: awaited = .length(left: 1 << Int(tag - 0xC4), 0, .blob)
        case 0xD9...0xDB: awaited = .length(left: 1 << Int(tag - 0xD9), 0, .blob)
        case 0xDC, 0xDD: awaited = .length(left: 2 << Int(tag - 0xDC), 0, .list)
        case 0xDE, 0xDF: awaited = .length(left: 2 << Int(tag - 0xDE), 0, .map)
        default: awaited = .over
        }
    }

    private mutating func begin(_ shape: Shape, _ count: UInt64) {
        switch shape {
        case .blob: skip(count)
        case .list: enter(count)
        case .map: enter(count * 2)
        }
    }

    private mutating func skip(_ count: UInt64) {
        if count > 0 { awaited = .bytes(count) } else { endValue() }
    }

    private mutating func enter(_ values: UInt64) {
        guard values > 0 else { return endValue() }
        guard open.count < Self.maxDepth else { return awaited = .over }
        open.append(values)
        awaited = .value
    }

    /// Ends a value. The last value of a list or map also ends that list or map.
    private mutating func endValue() {
        awaited = .value
        while let left = open.popLast() {
            if left > 1 { return open.append(left - 1) }
        }
        awaited = .over
    }
}
