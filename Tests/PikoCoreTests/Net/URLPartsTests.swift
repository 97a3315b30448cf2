// SPDX-License-Identifier: MIT
// Builds URLs from random parts, and expects the parser to find those parts in the text and in its bytes.

import TestSupport
import Testing

@testable import PikoCore

@Suite(.blocking) struct URLPartsTests {
    @Test("URL: the parts of random URLs are found, in texts and in bytes")
    func parts() {
        var random = SeededRandomGenerator(seed: 71)
        func pick(_ pieces: [String], _ count: ClosedRange<Int>) -> String {
            (0..<Int.random(in: count, using: &random)).map { _ in pieces.randomElement(using: &random)! }.joined()
        }
        for _ in 0..<2_000 {
            let scheme = pick(["http", "HTTPS", "s", "ws", "a:b"], 0...2)
            let authority = pick(["a", "ü", ".", ":", "@", "[::1]", "80"], 0...5)
            let start = pick(["/", "?", "#"], 0...1)
            let target = start.isEmpty ? "" : start + pick(["a", "/", "?", "#", "@", "://"], 0...4)
            let text = "\(scheme)://\(authority)\(target)"

            let parts = URLParts(text)
            #expect([parts.scheme, parts.authority, parts.target] == [scheme[...], authority[...], target[...]])
            #expect(parts.origin == "\(scheme)://\(authority)" && parts.beforeAuthority == "\(scheme)://")
            #expect(parts.requestTarget == (start == "/" ? target : "/\(target)"))

            let bytes = URLParts(Array(text.utf8))
            #expect(bytes.authority.elementsEqual(authority.utf8) && bytes.target.elementsEqual(target.utf8))
            #expect(bytes.isHTTP == (scheme == "http") && bytes.isHTTPS == ["HTTPS", "https"].contains(scheme))
        }
    }

    @Test(
        "URL: a text without a scheme begins with its authority",
        arguments: [("", ""), ("a:80/b", "a:80"), ("http:/a", "http:"), ("//a", ""), ("a:", "a:")])
    func withoutScheme(text: String, authority: String) {
        let parts = URLParts(text)
        #expect(parts.scheme == nil && parts.authority == authority && parts.afterScheme == text)
    }
}
