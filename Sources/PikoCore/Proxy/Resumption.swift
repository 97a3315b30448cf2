// SPDX-License-Identifier: MIT
// How a resumable TCP connection is named on its way from the forward to the agent: in a header field of the upgrade
// request, and in front of the stream in the agent's tunnel. Plain values, usable on any thread.

/// The random name of a resumable connection. It is also a secret, because it is enough to continue the connection.
public struct ResumptionID: Hashable, Sendable {
    fileprivate let high: UInt64
    fileprivate let low: UInt64

    public init() {
        high = .random(in: .min ... .max)
        low = .random(in: .min ... .max)
    }

    init(high: UInt64, low: UInt64) {
        self.high = high
        self.low = low
    }

    var bytes: [UInt8] { high.bigEndianBytes + low.bigEndianBytes }
}

/// One attempt of a forward to reach the agent of a connection: `x-piko-connection: ID/ATTEMPT`.
public struct ResumptionTicket: Equatable, Sendable {
    public var id: ResumptionID
    /// 0 for the first carrier. An agent refuses attempts that are older than the latest one.
    public var attempt: UInt32

    public static let field: StaticString = "x-piko-connection"

    public init(id: ResumptionID, attempt: UInt32) {
        self.id = id
        self.attempt = attempt
    }

    /// Reads the field's value; nil if it is missing or invalid.
    public init?(_ text: UnsafeRawBufferPointer?) {
        guard let text, text.count > 33, text.count <= 43, text[32] == UInt8(ascii: "/"),
            let high = UInt64(hex: text[..<16]), let low = UInt64(hex: text[16..<32]),
            let attempt = UInt32(String(decoding: text[33...], as: UTF8.self))
        else { return nil }
        self.init(id: ResumptionID(high: high, low: low), attempt: attempt)
    }

    /// The attempt with which a forward ends its connection. It needs no valid token, because it opens nothing.
    public var farewell: ResumptionTicket { ResumptionTicket(id: id, attempt: .max) }
    public var isFarewell: Bool { attempt == .max }

    public var next: ResumptionTicket { isFarewell ? self : ResumptionTicket(id: id, attempt: attempt + 1) }

    /// A stream that continues the connection only to reset it: the preamble, and the frame `reset` of cw_resume.h.
    public var resetBytes: [UInt8] { StreamPreamble.continues(self).bytes + [4, 0, 0, 8] + UInt64(0).bigEndianBytes }

    public var fieldValue: String {
        withUnsafeBytes(of: (id.high.bigEndian, id.low.bigEndian), Hex.encode) + "/" + String(attempt)
    }
}

/// The first bytes of each stream in the tunnel of an agent that supports resumable connections. They tell the agent
/// which protocol follows.
public enum StreamPreamble: Equatable, Sendable {
    /// The bytes of the connection follow.
    case plain
    /// A resumable connection begins. `first`: bytes for the service that precede those of the client.
    case begins(ResumptionID, first: [UInt8])
    /// An earlier connection continues.
    case continues(ResumptionTicket)

    /// The bytes that the node sends.
    public var bytes: [UInt8] {
        switch self {
        case .plain: [0]
        case .begins(let id, let first): [1] + id.bytes + UInt32(first.count).bigEndianBytes + first
        case .continues(let ticket): [2] + ticket.id.bytes + ticket.attempt.bigEndianBytes
        }
    }

    public enum Reading: Equatable {
        case needsMore
        case complete(StreamPreamble, count: Int)
        case malformed
    }

    private static let headCount = 21
    private static let maxFirst: UInt32 = 1024

    /// Reads the preamble at the start of `bytes`.
    public static func read(_ bytes: UnsafeRawBufferPointer) -> Reading {
        guard let kind = bytes.first else { return .needsMore }
        if kind == 0 { return .complete(.plain, count: 1) }
        guard kind <= 2 else { return .malformed }
        guard bytes.count >= headCount else { return .needsMore }
        let id = ResumptionID(
            high: bytes.loadUnaligned(fromByteOffset: 1, as: UInt64.self).bigEndian,
            low: bytes.loadUnaligned(fromByteOffset: 9, as: UInt64.self).bigEndian)
        let number = bytes.loadUnaligned(fromByteOffset: 17, as: UInt32.self).bigEndian
        if kind == 2 { return .complete(.continues(ResumptionTicket(id: id, attempt: number)), count: headCount) }
        guard number <= maxFirst else { return .malformed }
        let end = headCount + Int(number)
        guard bytes.count >= end else { return .needsMore }
        return .complete(.begins(id, first: Array(bytes[headCount..<end])), count: end)
    }
}

extension FixedWidthInteger {
    fileprivate var bigEndianBytes: [UInt8] { withUnsafeBytes(of: bigEndian) { Array($0) } }

    /// Reads digits only, unlike `init(_:radix:)`, which accepts a sign.
    fileprivate init?(hex digits: Slice<UnsafeRawBufferPointer>) {
        self = 0
        for digit in digits {
            guard let value = PercentEncoding.value(digit) else { return nil }
            self = self << 4 | Self(value)
        }
    }
}
