// SPDX-License-Identifier: MIT
// `connect.headers`: the header fields for an ingress that has a login of its own. A plain value.

public struct ConnectHeaders: Equatable, Sendable {
    /// Fields that piko writes itself, or by which a node identifies its client.
    private static let reservedNames: Set<String> = [
        "host", "origin", "forwarded", "user-agent", "x-request-id", "connection", "upgrade", "keep-alive",
        "content-length", "transfer-encoding", "te", "expect", "http2-settings",
    ]
    private static let reservedPrefixes: [String] = ["x-forwarded-", "x-piko-", "sec-websocket-"]

    /// Each has the form "Name: value". The values are secrets.
    public let lines: [String]

    public init() { lines = [] }

    public init?(lines: [String]) {
        guard lines.allSatisfy({ Self.describeMistake(in: $0) == nil }) else { return nil }
        self.lines = lines
    }

    /// Completes the error message "got …"; nil for a valid line. It never contains the value.
    public static func describeMistake(in line: String) -> String? {
        guard let (name, value) = split(line) else { return "a text without a header name and a colon" }

        let folded = String(decoding: name.utf8.map(KnownField.folded), as: UTF8.self)
        if reservedNames.contains(folded) || reservedPrefixes.contains(where: { folded.hasPrefix($0) }) {
            return "the reserved header \(name)"
        }

        if value.isEmpty { return "a header without a value" }
        return value.utf8.allSatisfy { $0 >= 0x20 && $0 != 0x7F } ? nil : "a control character in a value"
    }

    /// The fields for a request to the server, followed by the token unless it is empty.
    public func fields(withToken token: String) -> [(name: String, value: String)] {
        let fields = lines.compactMap(Self.split)
        guard !token.isEmpty else { return fields }

        let isTaken = fields.contains { $0.name.lowercased() == "authorization" }
        return fields + [(name: isTaken ? "x-piko-authorization" : "Authorization", value: "Bearer \(token)")]
    }

    private static func split(_ line: String) -> (name: String, value: String)? {
        let bytes = line.trimmed.utf8
        let name = bytes.prefix(while: ByteClass.isToken)
        let rest = bytes.dropFirst(name.count)
        guard !name.isEmpty, rest.first == ByteClass.colon else { return nil }
        return (String(decoding: name, as: UTF8.self), String(decoding: rest.dropFirst(), as: UTF8.self).trimmed)
    }
}
