// SPDX-License-Identifier: MIT
// Reads the header of the PROXY protocol with which a load balancer names its client (ProxyProtocol writes it). Pure.

extension ProxyProtocol {
    /// The result of parsing the first bytes of a connection.
    public enum ParseResult: Equatable, Sendable {
        case incomplete
        /// A header of `count` bytes. `client` is nil if the load balancer does not know it, or connects for itself, as
        /// for a health check.
        case header(count: Int, client: NumericAddress?)
        /// No header, or a broken one.
        case malformed
    }

    /// Maximum bytes of a header. Load balancers add a few hundred bytes to the addresses at most.
    private static let maxBytes = 4096
    private static let maxLineBytes = 107
    private static let version1Prefix = Array("PROXY ".utf8)

    public static let unexpectedHeader: StaticString = "unexpected PROXY protocol header"

    /// Whether a malformed HTTP head is such a header. Its reader may have skipped the empty lines of version 2.
    public static func isHeader(_ bytes: UnsafeRawBufferPointer) -> Bool {
        bytes.starts(with: version1Prefix) || bytes.starts(with: signature) || bytes.starts(with: signature[4...])
    }

    public static func parseHeader(_ bytes: UnsafeRawBufferPointer) -> ParseResult {
        if bytes.starts(with: version1Prefix) { return parseVersion1(bytes) }
        if bytes.starts(with: signature) { return parseVersion2(bytes) }
        return version1Prefix.starts(with: bytes) || signature.starts(with: bytes) ? .incomplete : .malformed
    }

    private static func parseVersion1(_ bytes: UnsafeRawBufferPointer) -> ParseResult {
        let start = bytes.prefix(maxLineBytes)
        guard let end = start.firstIndex(of: ByteClass.lineFeed) else {
            return start.count < maxLineBytes ? .incomplete : .malformed
        }
        guard start[end - 1] == ByteClass.carriageReturn else { return .malformed }

        let words = String(decoding: start[..<(end - 1)], as: UTF8.self)
            .split(separator: " ", omittingEmptySubsequences: false)
        if words.count > 1, words[1] == "UNKNOWN" { return .header(count: end + 1, client: nil) }
        guard words.count == 6, words[1] == "TCP4" || words[1] == "TCP6", let client = NumericAddress(words[2]),
            words[2].contains(":") == (words[1] == "TCP6"), NumericAddress(words[3]) != nil,
            words[4...].allSatisfy({ HostPort.port($0) != nil })
        else { return .malformed }
        return .header(count: end + 1, client: client)
    }

    private static func parseVersion2(_ bytes: UnsafeRawBufferPointer) -> ParseResult {
        let fixed = 16
        guard bytes.count >= fixed else { return .incomplete }
        let length = Int(bytes[14]) << 8 | Int(bytes[15])

        let isLocal = bytes[12] == 0x20
        let isOfClient = bytes[12] == 0x21
        // Valid families and transports other than TCP over IP, such as unix or UDP, count as unknown.
        let isDefined = bytes[13] >> 4 <= 3 && bytes[13] & 0xF <= 2
        let size: Int? = isDefined ? [0x11: 4, 0x21: 16][bytes[13], default: 0] : nil
        let isNamed = size.map { $0 == 0 || 2 * $0 + 4 <= length } ?? false
        guard isLocal || isOfClient && isNamed, fixed + length <= maxBytes else { return .malformed }

        guard bytes.count >= fixed + length else { return .incomplete }
        guard isOfClient, let size, size > 0 else { return .header(count: fixed + length, client: nil) }
        return .header(count: fixed + length, client: NumericAddress(bytes: bytes[fixed..<(fixed + size)]))
    }
}
