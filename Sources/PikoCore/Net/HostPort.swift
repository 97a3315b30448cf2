// SPDX-License-Identifier: MIT
// A host and a port as users write them: ":8000", "localhost:8000", "[::1]:8000", and for some commands also "8000" or
// "unix:/run/app.sock". A plain value; the engine resolves the name.

/// A host and port. An empty host means all interfaces when listening, and this machine when dialling.
public struct HostPort: Hashable, Sendable, CustomStringConvertible {
    /// A name, a numeric address without brackets, or the path of a Unix socket. May be empty.
    public var host: String
    public var port: UInt16

    public init(host: String = "", port: UInt16) {
        self.host = host
        self.port = port
    }

    /// Reads `host:port`, `:port` or `[v6]:port`. Returns nil for anything else, including an IPv6 address without
    /// brackets.
    public init?(_ text: some StringProtocol) {
        let text = Substring(IDNA.toASCII(text))
        guard let (host, port) = Self.split(text), let number = Self.port(port) else { return nil }
        self.init(host: String(host), port: number)
    }

    /// Reads what `init(_:)` accepts, with or without a final slash, or a port alone, which is then combined with
    /// `host`.
    /// - Parameter defaultPort: the port of a domain, an IP address or `localhost` alone; nil: the port must be there.
    public init?(_ text: some StringProtocol, portAloneOn host: String, defaultPort: UInt16? = nil) {
        var text = Substring(text)
        if text.utf8.last == UInt8(ascii: "/") { text = text.dropLast() }
        if let port = Self.port(text) {
            self.init(host: host, port: port)
        } else if let address = Self(text) {
            self = address
        } else {
            guard let defaultPort, Self.isHost(text) else { return nil }
            self.init("\(text):\(defaultPort)")
        }
    }

    /// Whether a text can only be a host: other words may be anything.
    private static func isHost(_ text: Substring) -> Bool {
        if text == "localhost" || text.utf8.first == UInt8(ascii: "[") { return true }
        let labels = text.split(separator: ".", omittingEmptySubsequences: false)
        guard labels.count > 1, !labels.contains("") else { return false }
        return text.contains(where: \.isLetter) || (labels.count == 4 && labels.allSatisfy { UInt8($0) != nil })
    }

    /// Reads `unix:/path`. Returns nil for anything else.
    public init?(socket text: some StringProtocol) {
        guard text.hasPrefix("unix:") else { return nil }
        var path = text.dropFirst(5)
        if path.hasPrefix("///") { path = path.dropFirst(2) }
        guard path.hasPrefix("/"), path.utf8.count > 1, path.utf8.allSatisfy({ $0 > 0x1F }) else { return nil }
        self.init(host: String(path), port: 0)
    }

    /// Whether `host` is the path of a Unix socket.
    public var isSocket: Bool { host.utf8.first == UInt8(ascii: "/") }

    public var description: String {
        if isSocket { return "unix:\(host)" }
        return host.utf8.contains(UInt8(ascii: ":")) ? "[\(host)]:\(port)" : "\(host):\(port)"
    }

    private static func split(_ text: Substring) -> (host: Substring, port: Substring)? {
        guard let colon = text.utf8.lastIndex(of: UInt8(ascii: ":")) else { return nil }
        let port = text[text.utf8.index(after: colon)...]
        let head = text[..<colon]
        guard head.utf8.first == UInt8(ascii: "[") else {
            return head.utf8.allSatisfy(isHostByte) ? (head, port) : nil
        }
        guard head.utf8.last == UInt8(ascii: "]") else { return nil }
        let inner = head.dropFirst().dropLast()
        guard inner.utf8.contains(UInt8(ascii: ":")), inner.utf8.allSatisfy(isAddressByte) else { return nil }
        return (inner, port)
    }

    /// Reads a port alone.
    static func port(_ text: Substring) -> UInt16? {
        guard !text.isEmpty, text.utf8.allSatisfy({ $0 >= 0x30 && $0 <= 0x39 }) else { return nil }
        return UInt16(text)
    }

    /// Reads a port above 0, or a range of them such as 7000-7005.
    package static func ports(_ text: Substring) -> ClosedRange<UInt16>? {
        let ends = text.split(separator: "-", omittingEmptySubsequences: false).map(port)
        guard ends.count <= 2, let first = ends[0], let last = ends[ends.count - 1], first > 0, first <= last else {
            return nil
        }
        return first...last
    }

    private static func isHostByte(_ byte: UInt8) -> Bool {
        ByteClass.isAlphanumeric(byte) || ".-_".utf8.contains(byte)
    }

    private static func isAddressByte(_ byte: UInt8) -> Bool {
        isHostByte(byte) || byte == UInt8(ascii: ":") || byte == UInt8(ascii: "%")
    }
}
