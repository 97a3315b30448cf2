// SPDX-License-Identifier: MIT
// The index of path rules must offer each rule that a search of all rules could apply.

import Testing

@testable import PikoCore

@Suite(.blocking) struct PathRuleIndexTests {
    private static let segments: [String] = ["a", "A", "ab", "b", "a-segment-that-is-longer-than-most"]

    private func path(_ random: inout SeededRandomGenerator) -> String {
        (0...random.next() % 3).map { _ in Self.segments.randomElement(using: &random)! }.joined(separator: "/")
    }

    private func decode(_ target: String, keeping length: Int) throws -> UnambiguousPath {
        try #require(Array(target.utf8).withUnsafeBytes { UnambiguousPath($0, keeping: length) })
    }

    @Test("the candidates are the rules that may apply, in order", arguments: [0, 40, 200])
    func candidates(keptBytes: Int) throws {
        var random: SeededRandomGenerator = SeededRandomGenerator(seed: 1)
        let rules: [String?] = (0..<100).map { $0 % 40 == 7 ? nil : path(&random) }
        var index: PathRuleIndex = PathRuleIndex()
        for (position, rule) in rules.enumerated() { index.add(position, for: rule) }

        for _ in 0..<500 {
            let end: String = ["", "/", "x", "%20", "%20/a", "%3f", "%23/b", "?a"].randomElement(using: &random)!
            let target: String = "/" + path(&random) + end
            let decoded: UnambiguousPath = try decode(target, keeping: keptBytes)
            guard let found = index.candidates(for: .plain(decoded)) else {
                #expect(decoded.count > max(32, keptBytes), "only a truncated path needs all rules")
                continue
            }
            #expect(found == rules.indices.filter { rules[$0].map(decoded.mayBe(in:)) ?? true }, "\(target)")
        }
    }

    @Test("an ambiguous path gets each rule that may apply, and no rule with a segment that it lacks")
    func ambiguous() throws {
        var random: SeededRandomGenerator = SeededRandomGenerator(seed: 2)
        let rules: [String] = (0..<100).map { _ in path(&random) } + ["a/other"]
        var index: PathRuleIndex = PathRuleIndex()
        for (position, rule) in rules.enumerated() { index.add(position, for: rule) }

        let joints: [String] = ["//", "/../", "/./", ";x/", "%2F", "%252f", "\\", "%20/", "/%2e%2e/", "/%61/"]
        for _ in 0..<300 {
            let targets: [String] = (0...random.next() % 2).map { _ in
                "/" + path(&random) + joints.randomElement(using: &random)! + path(&random)
            }
            let decoded: DecodedPath = .ambiguous(targets.map { AmbiguousPath(Array($0.utf8)) })
            let found: [Int] = try #require(index.candidates(for: decoded))
            let needed: [Int] = rules.indices.filter {
                decoded.mayBe(in: rules[$0]) || decoded.isCertainly(in: rules[$0])
            }
            #expect(Set(found).isSuperset(of: needed) && found == found.sorted(), "\(targets)")
            #expect(!found.contains(rules.count - 1))
        }
    }
}
