// SPDX-License-Identifier: MIT
// Finds the name that a user probably meant. Pure.

public enum Suggestion {
    /// Returns the candidate with the fewest changes, if they are few enough for a typing error or `text` is the
    /// beginning of the candidate. Of equally close candidates, returns the first in alphabetical order.
    public static func closest(to text: String, among candidates: some Collection<String>) -> String? {
        let limit = max(1, min(6, text.utf8.count / 4))
        let near = candidates.map { ($0.hasPrefix(text + "_") ? 0 : changes(text, $0), $0) }.filter { $0.0 <= limit }
        // The text may lack a section, as "connect.pin" does.
        let nested: [String] = candidates.filter { candidate in
            let parts: [Substring] = candidate.split(separator: ".")
            return parts.count > 2 && (parts.dropLast(2) + parts.suffix(1)).joined(separator: ".") == text
        }
        return nested.min() ?? near.min { $0 < $1 }?.1
    }

    /// Returns the flag that `text` is a part of: "--connect.url" for "--url", or "--config.path" for "--config". Of
    /// several, returns the first with the fewest parts.
    package static func flag(with text: String, among flags: [String]) -> String? {
        let name = text.drop { $0 == "-" }
        guard !name.isEmpty else { return nil }
        return flags.filter { $0.hasPrefix("--\(name).") || $0.hasSuffix(".\(name)") }
            .min { $0.count { $0 == "." } < $1.count { $0 == "." } }
    }

    /// Returns how many characters have to be added, removed, replaced, or swapped with their neighbour.
    static func changes(_ one: String, _ other: String) -> Int {
        let (one, other) = (Array(one.utf8), Array(other.utf8))
        var rows = [Array(0...other.count)]
        for (index, byte) in one.enumerated() {
            var row = [index + 1]
            for column in 0..<other.count {
                var least = min(rows[index][column] + (byte == other[column] ? 0 : 1), rows[index][column + 1] + 1)
                least = min(least, row[column] + 1)
                if index > 0, column > 0, byte == other[column - 1], one[index - 1] == other[column] {
                    least = min(least, rows[index - 1][column - 1] + 1)
                }
                row.append(least)
            }
            rows.append(row)
        }
        return rows[one.count][other.count]
    }
}
