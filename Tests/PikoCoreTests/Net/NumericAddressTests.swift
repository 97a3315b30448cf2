// SPDX-License-Identifier: MIT
// Compares the address type with the system's parser and printer, and checks the edges of each kind of address.

import TestSupport
import Testing

@testable import PikoCore

#if canImport(Darwin)
    import Darwin
#else
    import Glibc
#endif

@Suite(.blocking) struct NumericAddressTests {
    @Test(
        "address: texts that are valid addresses",
        arguments: [
            ("1.2.3.4", true), ("::", true), ("1::", true), ("::1", true), ("1:2:3:4:5:6:7:8", true),
            ("1:2:3:4:5:6:1.2.3.4", true), ("::ffff:1.2.3.4", true),
            ("1.2.3", false), ("1.2.3.256", false), ("1:2", false), ("1::2::3", false), ("1:2:3:4:5:6:7:8:9", false),
            ("12345::", false), (":1", false), ("1:", false),
            ("::1:2:3:4:5:6:7:8", false), ("+1::", false), ("", false), ("a.b.c.d", false), ("1:::2", false),
        ])
    func addresses(text: String, isAddress: Bool) {
        #expect((NumericAddress(text) != nil) == isAddress)
    }

    @Test("address: random addresses and their mutations are parsed and printed as the system does")
    func likeTheSystem() throws {
        var random = SeededRandomGenerator(seed: 71)
        for _ in 0..<2_000 {
            let count = Bool.random(using: &random) ? 4 : 16
            var bytes = (0..<count / 2).flatMap { _ in
                Bool.random(using: &random) ? [0, 0] : (0..<2).map { _ in UInt8.random(in: 0...255, using: &random) }
            }
            // The system prints the end of ::/96 with dots.
            if count == 16, bytes.prefix(10).allSatisfy({ $0 == 0 }) { bytes[9] = 1 }
            var printed = [CChar](repeating: 0, count: 64)
            inet_ntop(count == 4 ? AF_INET : AF_INET6, bytes, &printed, 64)
            var text = printed.prefix { $0 != 0 }.map { UInt8($0) }
            let address = try #require(NumericAddress(String(decoding: text, as: UTF8.self)))
            #expect(address.bytes == bytes && Array(address.description.utf8) == text)

            guard count == 16 else { continue }
            text[Int.random(in: text.indices, using: &random)] = Array("0aF:g%".utf8).randomElement(using: &random)!
            let mutated = String(decoding: text, as: UTF8.self)
            // Darwin's parser accepts a zone.
            let isValid = !text.contains(UInt8(ascii: "%")) && inet_pton(AF_INET6, mutated, &bytes) == 1
            let expected = isValid ? NumericAddress(bytes: bytes) : nil
            #expect(NumericAddress(mutated) == expected, "\(mutated)")
        }
    }

    @Test(
        "address: each kind ends where its block ends",
        arguments: [
            ("loopback", "127.0.0.0 127.255.255.255 ::1 ::ffff:127.0.0.1"),
            ("link-local", "169.254.0.0 169.254.255.255 fe80::1%eth0"),
            ("private", "10.0.0.0 172.16.0.0 172.31.255.255 192.168.0.1 100.64.0.0 100.127.255.255"),
            ("", "11.0.0.0 128.0.0.0 172.15.255.255 172.32.0.0 100.128.0.0 169.255.0.0 2000:: 3fff::"),
            ("", "192.0.2.1 198.51.100.1 203.0.113.1 :: fd00::1 4000::"),
        ])
    func kinds(kind: String, texts: String) throws {
        for text in texts.split(separator: " ") {
            let address = try #require(NumericAddress(ignoringZone: text))
            let kinds = [
                "loopback": address.isLoopback, "link-local": address.isLinkLocal, "private": address.isPrivate,
            ]
            #expect(kinds.filter(\.value).keys.joined() == kind, "\(text)")
        }
    }
}
