// SPDX-License-Identifier: MIT
// Splits a node's report into parts that fit into gossip packets, and reassembles them. Pure.

/// Each part begins with a line that has the text's stamp and the number of parts.
public enum GossipFragments {
    /// Maximum size of a part in bytes, without its first line.
    static let maxPartBytes = 600
    static let maxParts = 64

    /// Returns the parts; none if the text is too long.
    /// - Parameter stamp: differs for each text, so that parts of two texts are never mixed.
    public static func split(_ text: String, stamp: UInt64) -> [String] {
        var parts = [""]
        var room = maxPartBytes

        for scalar in text.unicodeScalars {
            let length = scalar.utf8.count
            if length > room {
                parts.append("")
                room = maxPartBytes
            }
            parts[parts.count - 1].unicodeScalars.append(scalar)
            room -= length
        }

        return parts.count > maxParts ? [] : parts.map { "\(stamp) \(parts.count)\n\($0)" }
    }

    /// Returns the text; nil while parts are missing.
    public static func reassemble(_ parts: [Int: String]) -> String? {
        guard let first = parts[0], let newline = first.utf8.firstIndex(of: UInt8(ascii: "\n")),
            let count = first[..<newline].split(separator: " ").last.flatMap({ Int($0) }),
            (1...maxParts).contains(count)
        else { return nil }

        // The last part arrives last.
        let line = Array(first.utf8[...newline])
        guard (0..<count).reversed().allSatisfy({ parts[$0]?.utf8.starts(with: line) == true }) else { return nil }

        var bytes: [UInt8] = []
        for index in 0..<count {
            var part = parts[index] ?? ""
            part.withUTF8 { bytes.append(contentsOf: UnsafeBufferPointer(rebasing: $0[line.count...])) }
        }
        return String(decoding: bytes, as: UTF8.self)
    }
}
