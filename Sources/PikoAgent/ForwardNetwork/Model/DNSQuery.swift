// SPDX-License-Identifier: MIT
// Reads a DNS query and writes its response (RFC 1035 4.1). Pure.

import PikoCore

/// A standard query with one question. Further sections, such as that of EDNS, are ignored.
struct DNSQuery {
    enum Answer: Equatable {
        case address(NumericAddress)
        /// The name has no record of the type.
        case empty
        case noSuchName
        case serverFailure
    }

    private static let headerSize: Int = 12
    private static let maxNameSize: Int = 255
    private static let timeToLive: UInt8 = 60

    /// In lower case, without a final dot; nil unless it is a host name.
    let name: String?
    /// The header and the question, as they were sent: some resolvers check the case of the name.
    private let bytes: [UInt8]

    /// Returns nil for anything else, which gets no response.
    init?(_ message: UnsafeRawBufferPointer) {
        // The QR bit and the opcode are zero.
        guard message.count > Self.headerSize, message[2] & 0xF8 == 0, message[4] == 0, message[5] == 1 else {
            return nil
        }

        var labels: [Slice<UnsafeRawBufferPointer>] = []
        var end: Int = Self.headerSize
        while message[end] != 0 {
            // A longer label would be a pointer, and no name precedes the question.
            let next: Int = end + 1 + Int(message[end])
            guard message[end] <= 63, next < min(message.count, Self.headerSize + Self.maxNameSize) else { return nil }
            labels.append(message[(end + 1)..<next])
            end = next
        }
        guard end + 5 <= message.count else { return nil }
        bytes = Array(message[..<(end + 5)])

        let dot: UInt8 = UInt8(ascii: ".")
        let text: String = String(decoding: Array(labels.joined(separator: [dot])), as: UTF8.self)
        if case .name(let name)? = NetworkTarget(host: text, port: 1)?.host, !labels.joined().contains(dot) {
            self.name = name
        } else {
            name = nil
        }
    }

    /// The types A and AAAA, in the class IN.
    var asksForIPv4: Bool { bytes.suffix(4) == [0, 1, 0, 1] }
    var asksForIPv6: Bool { bytes.suffix(4) == [0, 28, 0, 1] }

    func response(with answer: Answer) -> [UInt8] {
        var code: UInt8 = 0
        var record: [UInt8] = []
        switch answer {
        case .address(let address):
            assert(address.isIPv4 && asksForIPv4)
            // The name is a pointer to the question.
            record = [0xC0, UInt8(Self.headerSize), 0, 1, 0, 1, 0, 0, 0, Self.timeToLive, 0, 4] + address.bytes
        case .empty: break
        case .serverFailure: code = 2
        case .noSuchName: code = 3
        }

        // QR, the query's RD, and RA.
        let flags: [UInt8] = [0x80 | bytes[2] & 1, 0x80 | code]
        let counts: [UInt8] = [0, 1, 0, record.isEmpty ? 0 : 1, 0, 0, 0, 0]
        return [Array(bytes[..<2]), flags, counts, Array(bytes[Self.headerSize...]), record].flatMap { $0 }
    }
}
