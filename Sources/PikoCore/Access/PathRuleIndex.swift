// SPDX-License-Identifier: MIT
// Narrows the path rules of an endpoint to the few that can apply to a path. It never decides: a rule too many costs
// only time. A plain value.

/// The positions of rules, by a hash of their paths in lower case.
struct PathRuleIndex: Sendable {
    private static let emptyHash: UInt64 = 0xCBF2_9CE4_8422_2325

    private var positions: [UInt64: [Int]] = [:]
    /// The hashes of the paths above those, each with its trailing slash.
    private var parents: Set<UInt64> = []
    private var longest: Int = 0
    /// The rules that can apply to any path, in order.
    private(set) var general: [Int] = []

    /// - Parameter path: nil if the rule can apply to any path.
    mutating func add(_ position: Int, for path: String?) {
        guard let path else { return general.append(position) }

        var hash: UInt64 = Self.emptyHash
        for byte in path.utf8 {
            hash = Self.hash(hash, byte)
            if byte == ByteClass.slash { parents.insert(hash) }
        }
        positions[hash, default: []].append(position)
        longest = max(longest, path.utf8.count)
    }

    /// Returns the rules for which `DecodedPath.mayBe(in:)` can be true, in order, perhaps with repetitions.
    /// - Returns: nil if too little of the path was kept to tell.
    func candidates(for path: DecodedPath) -> [Int]? {
        switch path {
        case .plain(let path): candidates(forPrefixesOf: path)
        case .ambiguous(let readings): (general + readings.flatMap(candidates(forSubsequencesOf:))).sorted()
        case .unknown: nil
        }
    }

    private func candidates(forPrefixesOf path: UnambiguousPath) -> [Int]? {
        var found: [Int] = general
        var hash: UInt64 = Self.emptyHash

        for at in 0...min(path.count, longest) {
            guard let byte = at == path.count ? ByteClass.slash : path.storedByte(at: at) else { return nil }
            if byte == ByteClass.slash || AmbiguousPath.terminatesSegment(byte), let matches = positions[hash] {
                found = found.isEmpty ? matches : (found + matches).sorted()
            }
            hash = Self.hash(hash, byte)
        }
        return found
    }

    /// A service may drop any segment of an ambiguous path.
    private func candidates(forSubsequencesOf path: AmbiguousPath) -> [Int] {
        var found: [Int] = []
        var reached: [UInt64] = [Self.emptyHash]
        var seen: Set<UInt64> = []

        for segment in path.segments {
            for step in reached.indices {
                let hash: UInt64 = segment.reduce(reached[step], Self.hash)
                if let matches = positions[hash], seen.insert(hash).inserted { found += matches }

                let parent: UInt64 = Self.hash(hash, ByteClass.slash)
                if parents.contains(parent), !reached.contains(parent) { reached.append(parent) }
            }
        }
        return found
    }

    /// FNV-1a.
    private static func hash(_ hash: UInt64, _ byte: UInt8) -> UInt64 {
        (hash ^ UInt64(TokenList.lower(byte))) &* 0x100_0000_01B3
    }
}
