// SPDX-License-Identifier: MIT
// `allow_requests`: the methods and paths that an HTTP listener forwards. A request that a service could read as
// another one is refused. Pure.
//
// A path with `%2F` has two readings: a service that splits it before decoding sees one segment, and a service that
// decodes first sees two. One rule must match both. Decoding again gives no third reading, because `%25` is refused.

public struct RequestAllowList: Sendable {
    private struct Rule {
        let method: [UInt8]
        /// The decoded segments of the path. `*` matches one segment that is not empty.
        let segments: [[UInt8]]
        /// Whether the rule ends in `*`, which there matches all remaining segments.
        let isPrefix: Bool

        init?(_ text: String) {
            let words = text.split(separator: " ").map { Array($0.utf8) }
            // TRACE is refused because its response would echo the headers of `set_request_headers`, which may be
            // secret.
            guard words.count == 2, words[0].allSatisfy({ (0x41...0x5A).contains($0) || $0 == 0x2D }),
                !["TRACE", "TRACK", "CONNECT"].contains(String(decoding: words[0], as: UTF8.self)),
                !words[1].contains(UInt8(ascii: "?"))
            else { return nil }

            // Parameters are replaced before decoding, so that `%7Bid%7D` stays literal.
            let written = words[1].split(separator: ByteClass.slash, omittingEmptySubsequences: false)
            let path = written.map { Self.isParameter($0) ? Self.wildcard[...] : $0 }
                .joined(separator: [ByteClass.slash])
            guard let segments = RequestAllowList.unambiguousSegments(of: Array(path)),
                segments.allSatisfy({ $0 == Self.wildcard || !$0.contains(Self.wildcard[0]) })
            else { return nil }

            method = words[0]
            self.segments = segments
            isPrefix = segments.last == Self.wildcard && !Self.isParameter(written[written.count - 1])
        }

        private static let wildcard = [UInt8(ascii: "*")]

        /// Whether the segment is like `{name}`. Forms such as `{path...}` are not: routers give them other meanings.
        private static func isParameter(_ segment: ArraySlice<UInt8>) -> Bool {
            segment.count > 2 && segment.first == UInt8(ascii: "{") && segment.last == UInt8(ascii: "}")
                && segment.dropFirst().dropLast().allSatisfy {
                    (0x61...0x7A).contains(TokenList.lower($0)) || ByteClass.isDigit($0) || "_-".utf8.contains($0)
                }
        }

        func matches(_ path: [[UInt8]]) -> Bool {
            guard isPrefix ? path.count >= segments.count : path.count == segments.count else { return false }
            return zip(segments.dropLast(isPrefix ? 1 : 0), path).allSatisfy { wanted, sent in
                wanted == Self.wildcard ? !sent.isEmpty : wanted == sent
            }
        }
    }

    private let rules: [Rule]

    /// - Parameter texts: rules such as "GET /api/*". Invalid ones are ignored.
    public init(_ texts: [String]) { rules = texts.compactMap { Rule($0) } }

    /// Whether the text is like "GET /api/*".
    public static func isValidRule(_ text: String) -> Bool { Rule(text) != nil }

    /// Why the request is refused; nil if a rule allows it. This checks only the head; `MethodOverrideScanner` checks
    /// the body of a form.
    public func refusal(of head: RequestHead) -> ProxyError? {
        let target = head.pathAndQuery
        let path = Array(target.prefix { $0 != UInt8(ascii: "?") })
        guard let readings = Self.readings(of: path) else { return .notListed(because: .ambiguousPath) }

        let candidates = rules.lazy.filter { $0.method.elementsEqual(head.method) }
        guard candidates.contains(where: { readings.allSatisfy($0.matches) }) else {
            let matchesOneReading = candidates.contains { readings.contains(where: $0.matches) }
            return matchesOneReading ? .notListed(because: .encodedSlash) : .notListed
        }

        if head.traits.isUpgrade { return .notListed(because: .upgrade) }
        if MethodOverrideScanner.hasOverride(inParameters: target.dropFirst(path.count + 1)) {
            return .notListed(because: .overridingParameter)
        }
        return head.overridingHeader == nil ? nil : .notListed(because: .overridingHeader)
    }

    /// Whether the request has a body that many services do not read. On a keep-alive connection, they would parse it
    /// as the next request, which no rule has checked.
    public static func mustDisableKeepAlive(_ request: RequestTraits) -> Bool {
        switch request.method {
        case .get, .head, .delete, .options: request.framing != .empty
        default: false
        }
    }

    /// The decoded segments of each reading of a path; nil if it is ambiguous in another way than by `%2F`.
    private static func readings(of path: [UInt8]) -> [[[UInt8]]]? {
        if let only = unambiguousSegments(of: path) { return [only] }

        let slash = [ByteClass.slash]
        let withSlashes = path.replacing("%2F".utf8, with: slash).replacing("%2f".utf8, with: slash)
        guard path.starts(with: slash), let decodedFirst = unambiguousSegments(of: withSlashes) else { return nil }

        let splitFirst = path.dropFirst().split(separator: ByteClass.slash, omittingEmptySubsequences: false)
        return [decodedFirst, splitFirst.map { PercentEncoding.decodeLeniently(Array($0)) }]
    }

    /// The decoded segments of a path; nil if it has more than one meaning.
    private static func unambiguousSegments(of raw: [UInt8]) -> [[UInt8]]? {
        guard raw.withUnsafeBytes({ UnambiguousPath($0) != nil }), let path = PercentEncoding.decode(raw),
            // A service that parses the decoded path again would cut it at these characters.
            !path.contains(UInt8(ascii: "?")), !path.contains(UInt8(ascii: "#"))
        else { return nil }
        let segments = path.dropFirst().split(separator: ByteClass.slash, omittingEmptySubsequences: false)
        // A segment with a leading or trailing space is ambiguous, because some services trim it.
        let isPadded = segments.contains { $0.first == ByteClass.space || $0.last == ByteClass.space }
        return isPadded ? nil : segments.map { Array($0) }
    }
}
