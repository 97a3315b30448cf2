// SPDX-License-Identifier: MIT
// Numeric IPv4 and IPv6 addresses as bytes, and blocks of them (CIDR, RFC 4632). Pure. Used for rules about addresses;
// the engine has its own type for sockets.

/// An address of 4 or 16 bytes. An IPv4-mapped IPv6 address is converted to the IPv4 address.
public struct NumericAddress: Hashable, Sendable, CustomStringConvertible {
    /// In network order.
    public let bytes: [UInt8]

    /// - Parameter bytes: 4 or 16 in network order.
    init(bytes: some Collection<UInt8>) {
        let isMapped = bytes.count == 16 && bytes.prefix(12).elementsEqual([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xFF, 0xFF])
        self.bytes = Array(isMapped ? bytes.suffix(4) : bytes.suffix(16))
    }

    /// Returns nil unless the text is a numeric address without brackets and zone.
    public init?(_ text: some StringProtocol) {
        let text = String(text)
        guard let bytes = Self.version4(text) ?? Self.version6(text) else { return nil }
        self.init(bytes: bytes)
    }

    /// The address without brackets. IPv6 addresses are written in full, without leading zeros in the groups.
    public var description: String {
        if bytes.count == 4 { return bytes.map(String.init).joined(separator: ".") }
        return stride(from: 0, to: bytes.count, by: 2)
            .map { String(UInt16(bytes[$0]) << 8 | UInt16(bytes[$0 + 1]), radix: 16) }.joined(separator: ":")
    }

    public var isLoopback: Bool { bytes.count == 4 ? bytes[0] == 127 : bytes == [UInt8](repeating: 0, count: 15) + [1] }

    private static func version4(_ text: String) -> [UInt8]? {
        let parts = text.split(separator: ".", omittingEmptySubsequences: false)
        guard parts.count == 4,
            parts.allSatisfy({ (1...3).contains($0.utf8.count) && $0.utf8.allSatisfy { $0 >= 0x30 && $0 <= 0x39 } })
        else {
            return nil
        }
        let bytes = parts.compactMap { UInt8($0) }
        return bytes.count == 4 ? bytes : nil
    }

    private static func version6(_ text: String) -> [UInt8]? {
        var halves: [[UInt8]] = []
        var rest = text[...]
        // At most one "::".
        if let gap = text.indices.first(where: { text[$0...].hasPrefix("::") }) {
            guard let front = groups(text[..<gap]) else { return nil }
            halves.append(front)
            rest = text[text.index(gap, offsetBy: 2)...]
        }
        guard let back = groups(rest) else { return nil }
        halves.append(back)
        let count = halves.reduce(0) { $0 + $1.count }
        if halves.count == 1 { return count == 16 ? back : nil }
        return count <= 14 ? halves[0] + [UInt8](repeating: 0, count: 16 - count) + back : nil
    }

    private static func groups(_ text: Substring) -> [UInt8]? {
        guard !text.isEmpty else { return [] }
        let parts = text.split(separator: ":", omittingEmptySubsequences: false)
        var bytes: [UInt8] = []
        for (index, part) in parts.enumerated() {
            if index == parts.count - 1, let last = version4(String(part)) {
                bytes += last
                continue
            }
            guard (1...4).contains(part.utf8.count),
                part.utf8.allSatisfy({ $0 != UInt8(ascii: "+") && $0 != UInt8(ascii: "-") }),
                let group = UInt16(part, radix: 16)
            else { return nil }
            bytes += [UInt8(group >> 8), UInt8(group & 0xFF)]
        }
        return bytes
    }
}

/// All addresses that begin with the same bits.
struct AddressBlock: Equatable {
    let address: NumericAddress
    let length: Int

    /// Reads a block such as "10.0.0.0/8". Returns nil for anything else.
    init?(_ text: some StringProtocol) {
        let parts = text.split(separator: "/", omittingEmptySubsequences: false)
        guard parts.count == 2, let address = NumericAddress(parts[0]), let length = Int(parts[1]),
            parts[1].utf8.first != UInt8(ascii: "+"),
            (0...(8 * address.bytes.count)).contains(length)
        else { return nil }
        self.address = address
        self.length = length
    }

    func contains(_ other: NumericAddress) -> Bool {
        guard other.bytes.count == address.bytes.count else { return false }
        let whole = length / 8
        guard other.bytes.prefix(whole).elementsEqual(address.bytes.prefix(whole)) else { return false }
        let rest = length % 8
        return rest == 0 || (other.bytes[whole] ^ address.bytes[whole]) >> UInt8(8 - rest) == 0
    }
}
