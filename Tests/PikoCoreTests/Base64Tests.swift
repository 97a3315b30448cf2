// SPDX-License-Identifier: MIT
// Base64 in both alphabets, against Foundation's.

import Foundation
import Testing

@testable import PikoCore

@Suite struct Base64Tests {
    @Test func bothAlphabetsAgreeWithFoundation() {
        var random = SeededRandomGenerator(seed: 1)
        for count in 0..<200 {
            let bytes = (0..<count).map { _ in UInt8.random(in: .min ... .max, using: &random) }
            let standard = Data(bytes).base64EncodedString()
            let forURLs = standard.replacing("+", with: "-").replacing("/", with: "_").replacing("=", with: "")
            #expect(Base64.encode(bytes) == standard && Base64URL.encode(bytes) == forURLs)
            #expect(Base64.decode(Array(standard.utf8)) == bytes && Base64URL.decode(forURLs.utf8) == bytes)
        }
    }

    @Test func paddingIsOptionalButMustBeRight() {
        #expect(Base64.decode(Array("AA".utf8)) == [0])
        for text in ["AA=", "AAA==", "A===", "AB==", "-_8="] { #expect(Base64.decode(Array(text.utf8)) == nil) }
    }

    @Test(arguments: ["A", "AB", "AA==", "+/8", "AA A"]) func aValueHasOneSpellingInAToken(text: String) {
        #expect(Base64URL.decode(text.utf8) == nil)
    }
}
