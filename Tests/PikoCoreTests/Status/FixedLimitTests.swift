// SPDX-License-Identifier: MIT
// The manual has each fixed limit with its number.

import Testing

@testable import PikoCore

#if canImport(FoundationEssentials)
    import FoundationEssentials
#else
    import Foundation
#endif

@Suite struct FixedLimitTests {
    @Test("each fixed limit has a row in the manual", arguments: FixedLimit.allCases)
    func manual(limit: FixedLimit) throws {
        let file = URL(filePath: #filePath).deletingLastPathComponent().appending(
            path: "../../../docs/reference/limits.md")
        let lines = String(decoding: try Data(contentsOf: file), as: UTF8.self).split(separator: "\n")
        let row = try #require(lines.first { $0.hasPrefix("| `\(limit.rawValue)` |") })
        #expect(row.split(separator: "|")[2].filter(\.isNumber) == String(limit.value))
    }
}
