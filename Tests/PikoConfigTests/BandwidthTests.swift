// SPDX-License-Identifier: MIT
// Data rates as users write them.

import Testing

@testable import PikoCore

struct BandwidthTests {
    @Test(
        arguments: [
            ("5Mbit", 5_000_000), ("5Mbps", 5_000_000), ("5 Mbit/s", 5_000_000), ("5mbit", 5_000_000),
            ("5Mb/s", 5_000_000), ("500kB/s", 4_000_000), ("500 KB/s", 4_000_000), ("1.5MB/s", 12_000_000),
            ("1MiB/s", 8_388_608), ("64kbps", 64_000), ("1Gbit", 1_000_000_000), ("2 Mbytes/sec", 16_000_000), ("0", 0),
        ] as [(String, UInt64)])
    func usualSpellingsAreAccepted(text: String, bits: UInt64) throws {
        let rate = try #require(Bandwidth(text))
        #expect(rate.bitsPerSecond == bits)
        #expect(Bandwidth(rate.description) == rate)
    }

    @Test(arguments: ["5M", "5MB", "5Mb", "5mbps", "5mb/s", "5MBPS", "5 M/s"])
    func anAmbiguousSpellingHasBothReadings(text: String) throws {
        #expect(Bandwidth(text) == nil)
        let readings = try #require(Bandwidth.readings(ofAmbiguous: text))
        #expect(readings == (bits: "5Mbit/s", bytes: "5MB/s"))
    }

    @Test(arguments: ["", "Mbit", "-5Mbit", "5,5Mbit", "1..5Mbit", "1e3bit", "5Mbit/h", "5bit", "9999Gbit", "５Mbit"])
    func anythingElseIsRefused(text: String) {
        #expect(Bandwidth(text) == nil && Bandwidth.readings(ofAmbiguous: text) == nil)
    }
}
