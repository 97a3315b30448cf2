// SPDX-License-Identifier: MIT
// The value by which a lane names its tunnel.

import TestSupport
import Testing

@testable import PikoCore

@Suite(.blocking) struct LaneSecretTests {
    @Test func matchesOnlyItself() throws {
        var random = SeededRandomGenerator(seed: 1)
        let tunnel = TunnelID(loop: 3, session: 77)
        let (secret, other) = (LaneSecret(for: tunnel, using: &random), LaneSecret(for: tunnel, using: &random))
        let read = try #require(LaneSecret(fieldValue: secret.fieldValue.utf8))
        #expect(read.tunnel == tunnel && read.matches(secret) && !read.matches(other))
    }

    @Test(arguments: ["", "7", "1.2.3", "1.2.3.4.5", "1.2.x.4", "1..3.4", "-1.2.3.4", "ffffffffffffffff.2.3.4"])
    func refusesOtherTexts(text: String) { #expect(LaneSecret(fieldValue: text.utf8) == nil) }
}
