// SPDX-License-Identifier: MIT
// A user who has logged in with single sign-on. A plain value with two text forms: one is sealed in a cookie, and the
// other is sent to the service as header fields.

public struct SSOIdentity: Equatable, Sendable {
    /// Identifies the person at the provider (`sub`). It never changes.
    public let subject: String
    /// The user's email address, or else a name.
    public let account: String
    /// Whether `account` is a verified email address. Unverified ones match no rule, and reach no service.
    public let hasAddress: Bool
    /// The user's groups that appear in access rules.
    public let groups: [String]
    /// The provider has omitted the groups, because the user is in too many.
    public let lacksGroups: Bool
    /// `AccessRules.groupsDigest` at the time of the login.
    public let mark: UInt32
    /// When the login began and when it ends.
    public let start: WallTime
    public let end: WallTime

    /// Maximum length of `subject` in bytes (OpenID Connect Core 2), and of `account`.
    private static let maxNameBytes = 255
    /// Maximum bytes of the text, so that a cookie with it stays below 1 KiB.
    private static let maxTextBytes = 660

    /// Returns nil if the subject is empty or too long, or if a text contains control characters. Groups for which
    /// there is no room are left out.
    public init?(
        subject: String, account: String, hasAddress: Bool, groups: [String], lacksGroups: Bool = false, mark: UInt32,
        start: WallTime, end: WallTime
    ) {
        let isShort = !account.isEmpty && account.utf8.count <= Self.maxNameBytes
        let account = isShort ? account : subject
        let isPlain = ([subject, account] + groups).allSatisfy { $0.utf8.allSatisfy { $0 >= 0x20 && $0 != 0x7F } }
        guard !subject.isEmpty, subject.utf8.count <= Self.maxNameBytes, isPlain else { return nil }

        self.subject = subject
        self.account = account
        self.hasAddress = hasAddress && isShort
        self.lacksGroups = lacksGroups
        self.mark = mark
        self.start = start
        self.end = end

        var room = Self.maxTextBytes - subject.utf8.count - account.utf8.count - 50
        self.groups = groups.filter { group in
            room -= group.utf8.count + 1
            return room >= 0
        }
    }

    // MARK: As text

    private static let missingGroupsSuffix = " without groups"

    /// The content of the cookie: one value per line.
    public var text: String {
        let kind = (hasAddress ? "address" : "name") + (lacksGroups ? Self.missingGroupsSuffix : "")
        let times = [start, end].map { String($0.unixMilliseconds) }
        return ([subject, account, kind, String(mark)] + times + groups).joined(separator: "\n")
    }

    /// Parses the format of `text`. Returns nil for anything else.
    public init?(text: some StringProtocol) {
        let lines = String(text).split(separator: "\n", omittingEmptySubsequences: false).map { String($0) }
        guard lines.count >= 6, let mark = UInt32(lines[3]), let start = UInt64(lines[4]), let end = UInt64(lines[5])
        else { return nil }
        self.init(
            subject: lines[0], account: lines[1], hasAddress: lines[2].hasPrefix("address"), groups: Array(lines[6...]),
            lacksGroups: lines[2].hasSuffix(Self.missingGroupsSuffix), mark: mark,
            start: WallTime(unixMilliseconds: start),
            end: WallTime(unixMilliseconds: end))
    }

    /// The header lines that identify the user to a service. Percent signs, commas and everything but visible ASCII and
    /// spaces are percent-encoded.
    public var headerLines: EscapedHeadText {
        var lines: EscapedHeadText = "X-Piko-User: \(Self.percentEncoded(subject))\r\n"
        if hasAddress { lines += "X-Piko-Email: \(Self.percentEncoded(account))\r\n" }
        if !groups.isEmpty { lines += "X-Piko-Groups: \(groups.map(Self.percentEncoded).joined(separator: ", "))\r\n" }
        return lines
    }

    private static func percentEncoded(_ text: String) -> String {
        PercentEncoding.encode(text) { $0 >= 0x20 && $0 < 0x7F && $0 != UInt8(ascii: "%") && $0 != UInt8(ascii: ",") }
    }
}
