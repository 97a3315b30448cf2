// SPDX-License-Identifier: MIT
// A growable buffer for outgoing heads. Owned and reused by a connection or by an event loop, which writes the bytes to
// the stream before it starts the next head. One thread at a time.

/// The buffer of an outgoing head. Append to it, pass `bytes` to the stream, then call `clear`.
public final class HeadWriter {
    // Numbers, pointers and plain values need no check at run time for overlapping accesses, because nothing else can
    // happen while one of them is read or written. These checks are a tenth of the work of a small request.
    private var start: UnsafeMutableRawPointer
    /// Size of the allocated memory in bytes.
    public private(set) var capacity: Int
    public private(set) var count = 0
    /// An object that accounts for the memory of an unusually large head. It is released together with that memory.
    public var attachment: (any AnyObject & Sendable)?

    private static let smallCapacity = 2048

    public init() {
        capacity = HeadWriter.smallCapacity
        start = .allocate(byteCount: capacity, alignment: 8)
    }

    deinit { start.deallocate() }

    /// The bytes written since `clear`. Valid until the next append, `clear` or `release`.
    public var bytes: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: start, count: count) }

    /// Discards the bytes but keeps the memory.
    public func clear() { count = 0 }

    /// Discards the bytes and frees the extra memory of an unusually large head.
    public func release() {
        count = 0
        attachment = nil
        if capacity > HeadWriter.smallCapacity { grow(to: HeadWriter.smallCapacity) }
    }

    /// Makes room for `more` additional bytes.
    @inline(__always)
    public func reserve(_ more: Int) {
        if more > capacity &- count { grow(to: capacity(for: more)) }
    }

    /// Returns the value of `capacity` after `reserve(more)`.
    public func capacity(for more: Int) -> Int { more > capacity - count ? max(capacity * 2, count + more) : capacity }

    @inline(__always)
    func append(_ source: UnsafeRawPointer, _ length: Int) {
        reserve(length)
        (start + count).copyMemory(from: source, byteCount: length)
        count &+= length
    }

    private func grow(to larger: Int) {
        let moved = UnsafeMutableRawPointer.allocate(byteCount: larger, alignment: 8)
        moved.copyMemory(from: start, byteCount: count)
        start.deallocate()
        start = moved
        capacity = larger
    }
}

extension HeadWriter {
    /// Appends a name, a value or a target. CR, LF and NUL are percent-encoded, as in EscapedHeadText.
    public func append(value bytes: UnsafeRawBufferPointer) {
        guard ByteClass.hasControl(bytes) else { return append(verbatim: bytes) }
        EscapedHeadText.escaped(bytes).withUnsafeBytes { append(verbatim: $0) }
    }

    /// Appends a body, bytes that are still to be parsed, or lines from a HeadWriter or an EscapedHeadText.
    @inline(__always)
    public func append(verbatim bytes: UnsafeRawBufferPointer) {
        if let start = bytes.baseAddress { append(start, bytes.count) }
    }

    public func append(lines: EscapedHeadText) {
        lines.bytes.withUnsafeBytes { append(verbatim: $0) }
    }

    /// Appends text as it is.
    @inline(__always)
    public func append(_ text: StaticString) {
        append(UnsafeRawPointer(text.utf8Start), text.utf8CodeUnitCount)
    }

    /// Appends a name, a value or a target. The argument is labelled because literals would otherwise become Strings.
    public func append(string: String) {
        var text = string
        text.withUTF8 { append(value: UnsafeRawBufferPointer($0)) }
    }

    @inline(__always)
    func append(byte: UInt8) {
        reserve(1)
        start.storeBytes(of: byte, toByteOffset: count, as: UInt8.self)
        count &+= 1
    }

    /// Appends a number in decimal.
    public func append(number: UInt64) {
        if number >= 10 { append(number: number / 10) }
        append(byte: UInt8(0x30 + number % 10))
    }

    /// Appends a field line.
    public func field(_ name: StaticString, _ value: StaticString) {
        append(name)
        append(": ")
        append(value)
        endLine()
    }

    /// Appends a field line.
    public func field(_ name: StaticString, _ value: UnsafeRawBufferPointer) {
        append(name)
        append(": ")
        append(value: value)
        endLine()
    }

    /// Appends CRLF, which ends a line or the head.
    @inline(__always)
    public func endLine() { append("\r\n") }
}
