// SPDX-License-Identifier: MIT
// Escapes text from tokens, agents and clients for a terminal or a shell command. Pure.

public enum UntrustedText {
    public enum OutputContext {
        /// Characters that could control the terminal or reorder the line become "?".
        case terminal
        /// One word of a shell command that users copy, with the exact text.
        case command
    }

    public static func escaped(_ text: some StringProtocol, for place: OutputContext) -> String {
        let scalars = text.unicodeScalars
        switch place {
        case .terminal:
            if text.utf8.allSatisfy({ $0 >= 0x20 && $0 < 0x7F }) { return String(text) }
            return String(String.UnicodeScalarView(scalars.map { isPrintable($0) ? $0 : "?" }))
        case .command:
            if !text.isEmpty, text.utf8.allSatisfy(isShellSafe) { return String(text) }
            guard scalars.allSatisfy(isPrintable) else { return "$'\(text.utf8.map(octalEscaped).joined())'" }
            // The fish shell interprets a backslash even within single quotes.
            return "'\(scalars.map { $0 == "'" || $0 == "\\" ? "'\\\($0)'" : String($0) }.joined())'"
        }
    }

    /// Whether the UTF-8 text has a C0 or C1 control character, or DEL. No name that a peer sends may have one.
    @inlinable
    public static func hasControlCharacter(_ text: some Sequence<UInt8>) -> Bool {
        var previous: UInt8 = 0
        for byte in text {
            if byte < 0x20 || byte == 0x7F || previous == 0xC2 && (0x80...0x9F).contains(byte) { return true }
            previous = byte
        }
        return false
    }

    public static let maxRunOfMarks = 128

    /// Whether the text has more combining marks in a row than any language. Each comparison or hash of a `String`
    /// sorts them, in quadratic time.
    public static func hasLongRunOfMarks(_ scalars: some Sequence<Unicode.Scalar>) -> Bool {
        var run = 0
        for scalar in scalars {
            let isMark =
                !scalar.isASCII
                && (scalar.properties.canonicalCombiningClass != .notReordered
                    || scalar.properties.generalCategory == .nonspacingMark)
            run = isMark ? run + 1 : 0
            if run > maxRunOfMarks { return true }
        }
        return false
    }

    /// The command that revokes a name.
    public static func revokeCommand(_ name: String, swap other: String? = nil) -> String {
        let word = escaped(name, for: .command)
        let flag = other.map { " --swap \(escaped($0, for: .command))" } ?? ""
        return name.hasPrefix("-") ? "piko server revoke\(flag) -- \(word)" : "piko server revoke \(word)\(flag)"
    }

    private static func isPrintable(_ scalar: Unicode.Scalar) -> Bool {
        switch scalar.properties.generalCategory {
        case .control, .format, .lineSeparator, .paragraphSeparator, .unassigned, .privateUse, .surrogate: false
        default: true
        }
    }

    private static func isShellSafe(_ byte: UInt8) -> Bool {
        ByteClass.isDigit(byte) || (byte | 0x20) &- 0x61 < 26 || "-_.:/@+,".utf8.contains(byte)
    }

    private static func octalEscaped(_ byte: UInt8) -> String {
        isShellSafe(byte) ? String(Unicode.Scalar(byte)) : "\\\(byte >> 6)\(byte >> 3 & 7)\(byte & 7)"
    }
}
