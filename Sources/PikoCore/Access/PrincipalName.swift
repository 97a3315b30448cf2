// SPDX-License-Identifier: MIT
// How names of users, agents and tokens are compared: ignoring surrounding whitespace and the case of A to Z. Other
// letters keep their case, because some of them would become ASCII in lower case. A plain value.

/// The name of a user, an agent or a token, normalized for comparison.
public struct PrincipalName: Hashable, Sendable {
    public let text: String
    /// The original text. It is ignored in comparisons.
    public let spelling: String

    public init(_ name: Substring) { self.init(String(name)) }

    public init(_ name: String) {
        spelling = name
        // Each new token has several names, and trimming by characters is slow.
        var name = name
        let (isVisibleASCII, hasUpperCase) = name.withUTF8 { bytes in
            (bytes.allSatisfy { $0 &- 0x21 < 0x5E }, bytes.contains { TokenList.lower($0) != $0 })
        }
        let trimmed = isVisibleASCII ? name : name.trimmed
        text = hasUpperCase ? String(decoding: trimmed.utf8.map(TokenList.lower), as: UTF8.self) : trimmed
    }

    public static func == (one: PrincipalName, other: PrincipalName) -> Bool { one.text == other.text }
    public func hash(into hasher: inout Hasher) { hasher.combine(text) }
}
