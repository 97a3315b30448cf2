// SPDX-License-Identifier: MIT
// Describes an error response that has no JSON error of piko: a redirect, a proxy's block page, an ingress's own 404.
// Its cause is unknown, so the text identifies its sender instead. Pure; safe on arbitrary bytes.

public struct IntermediaryResponse: Equatable, Sendable {
    public enum Kind: Sendable {
        /// The plain texts of Go's HTTP and WebSocket libraries, which Piko 0.9 and Traefik use.
        case goNotFound, goBadRequest
        /// A proxy could not resolve the server's host name.
        case unresolved
        /// The response reveals nothing beyond its status.
        case blank
        case other
    }

    /// How much of a body is searched for its title.
    public static let maxBodyLength = 4096

    public private(set) var kind = Kind.blank
    /// One line for output; empty if the response is blank.
    public private(set) var summary = ""

    public init() {}

    /// - Parameter field: returns the value of a header field, given its name in lower case.
    public init(status: Int, body: some Sequence<UInt8>, field: (StaticString) -> String?) {
        let title = Self.title(of: Array(body.prefix(Self.maxBodyLength)))
        let proxyError = field("x-squid-error") ?? field("proxy-status")

        var parts: [String] = []
        if (300..<400).contains(status), let location = field("location") {
            parts.append("a redirect to \(Self.sanitized(ShownText.masked(location)))")
        } else if let title {
            parts.append("\"\(Self.sanitized(title))\"")
        }

        var sender: [String] = []
        if let server = field("server") ?? field("proxy-agent") { sender.append("from \(Self.sanitized(server))") }
        if let via = field("via") { sender.append("via \(Self.sanitized(via))") }
        if let proxyError { sender.append("(\(Self.sanitized(proxyError)))") }

        if parts.isEmpty, sender.isEmpty { return }
        if parts.isEmpty { parts.append("status \(status)") }
        kind = Kind(title: title, proxyError: proxyError)
        summary = "received " + (parts + sender).joined(separator: " ")
    }

    /// The first line of a response in any protocol, shortened and escaped.
    public static func firstLine(of bytes: UnsafeRawBufferPointer) -> String {
        sanitized(String(decoding: bytes.prefix(maxBodyLength).prefix { $0 != UInt8(ascii: "\n") }, as: UTF8.self))
    }

    /// The title or first heading of an HTML page, or the first line of another text.
    private static func title(of body: [UInt8]) -> String? {
        let lowered = body.map { (0x41...0x5A).contains($0) ? $0 | 0x20 : $0 }
        let tag = lowered.firstRange(of: Array("<title>".utf8)) ?? lowered.firstRange(of: Array("<h1>".utf8))
        let start = tag.map { body[$0.upperBound...] } ?? body.prefix { $0 != UInt8(ascii: "\n") }
        let text = String(decoding: start.prefix { $0 != UInt8(ascii: "<") }, as: UTF8.self).trimmed
        return text.isEmpty ? nil : text
    }

    /// Shortens and escapes a text, and redacts tokens, because an error page may echo the request.
    public static func sanitized(_ text: String, maxLength: Int = 120) -> String {
        let words = text.split(whereSeparator: \.isWhitespace).map { word -> String in
            word.contains("eyJ") || word.contains(LoginToken.prefix) && word.count > 80 ? "[redacted]" : String(word)
        }
        let scalars = words.joined(separator: " ").unicodeScalars.prefix(maxLength)
        return UntrustedText.escaped(String(String.UnicodeScalarView(scalars)), for: .terminal)
    }
}
