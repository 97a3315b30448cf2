// SPDX-License-Identifier: MIT
// Patterns for the endpoints that a tenant or a token may use. A plain value, usable on any thread.

/// An endpoint name, or a prefix followed by `*`, such as `acme-*`. `*` alone matches everything.
public struct EndpointPattern: Sendable, Equatable {
    let text: String

    /// Returns nil if the text is empty or has a `*` anywhere but at the end.
    public init?(_ text: String) {
        guard !text.isEmpty, !text.dropLast().contains("*") else { return nil }
        self.text = text
    }

    /// Whether the pattern matches an endpoint. Case-sensitive.
    public func matches(_ endpoint: String) -> Bool {
        text.last == "*" ? endpoint.hasPrefix(text.dropLast()) : endpoint == text
    }

    /// Whether it names one endpoint.
    var isExact: Bool { text.last != "*" }

    /// The texts of all patterns that cover this one.
    var coveringTexts: [String] { (isExact ? [text, text + "*"] : []) + text.indices.map { text[..<$0] + "*" } }
}
