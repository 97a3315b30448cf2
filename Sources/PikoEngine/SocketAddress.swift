// SPDX-License-Identifier: MIT
// A numeric IPv4 or IPv6 address with a port. A plain value, any thread. It does not resolve names (Resolver does).

internal import CUV

/// The address of a socket: a numeric host and a port.
public struct SocketAddress: Hashable, Sendable, CustomStringConvertible {
    /// In network byte order; an IPv4 address uses the first four bytes.
    private let high: UInt64
    private let low: UInt64
    private let scope: UInt32
    public let port: UInt16
    private let family: UInt8

    /// Parses a numeric host without brackets or port ("127.0.0.1", "::1"). Returns nil for anything else.
    public init?(host: String, port: UInt16) {
        var raw = cuv_address()
        guard cuv_address_parse(&raw, host, port) == 0 else { return nil }
        self.init(raw)
    }

    init(_ raw: cuv_address) {
        (high, low) = withUnsafeBytes(of: raw.bytes) {
            ($0.load(as: UInt64.self), $0.load(fromByteOffset: 8, as: UInt64.self))
        }
        scope = raw.scope
        port = raw.port
        family = raw.family
    }

    /// An address from the two halves of its IPv6 form. An IPv4 address is mapped there.
    public init(high: UInt64, low: UInt64, port: UInt16 = 0) {
        let isIPv4 = high == 0 && low >> 32 == 0xFFFF
        self.high = (isIPv4 ? low << 32 : high).bigEndian
        self.low = isIPv4 ? 0 : low.bigEndian
        (scope, self.port, family) = (0, port, isIPv4 ? 4 : 6)
    }

    /// The two halves of the IPv6 form.
    public var halves: (high: UInt64, low: UInt64) {
        let upper = UInt64(bigEndian: high)
        return isIPv6 ? (upper, UInt64(bigEndian: low)) : (0, 0xFFFF << 32 | upper >> 32)
    }

    var raw: cuv_address {
        var address = cuv_address()
        withUnsafeMutableBytes(of: &address.bytes) {
            $0.storeBytes(of: high, as: UInt64.self)
            $0.storeBytes(of: low, toByteOffset: 8, as: UInt64.self)
        }
        address.scope = scope
        address.port = port
        address.family = family
        return address
    }

    public var isIPv6: Bool { family == 6 }

    /// Identifies the client's network: the IPv4 address, or the /64 prefix of an IPv6 address, which is what one
    /// customer usually gets. Two addresses have the same value only if they are in the same network.
    public var network: UInt64 {
        let (upper, lower) = (UInt64(bigEndian: high), UInt64(bigEndian: low))
        // IPv4 addresses are mapped into the multicast range (ff00::/8), which no sender's IPv6 address can have.
        let ofIPv4: UInt64 = 0xFFFF_FFFF << 32
        if !isIPv6 { return ofIPv4 | (upper >> 32) }
        let isMapped = upper == 0 && lower >> 32 == 0xFFFF
        return isMapped ? ofIPv4 | (lower & 0xFFFF_FFFF) : upper
    }

    /// The host without brackets. An IPv4-mapped IPv6 address is printed as IPv4.
    public var host: String {
        withUnsafeTemporaryAllocation(of: CChar.self, capacity: 64) { text in
            var copy = raw
            _ = cuv_address_print(&copy, text.baseAddress!)
            return String(cString: text.baseAddress!)
        }
    }

    /// Writes the host's text into `out`, which must have at least 64 bytes, and returns its length. Allocates no
    /// string.
    public func writeHost(into out: UnsafeMutableRawBufferPointer) -> Int {
        precondition(out.count >= 64)
        var copy = raw
        return cuv_address_print(&copy, out.baseAddress!.assumingMemoryBound(to: CChar.self))
    }

    /// "host:port", IPv6 in brackets.
    public var description: String {
        let host = self.host
        return host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)"
    }
}
