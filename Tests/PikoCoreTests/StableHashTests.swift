// SPDX-License-Identifier: MIT
// Hashes that are stored or sent. All releases must compute the same ones.

import Testing

@testable import PikoCore

struct StableHashTests {
    @Test func aTextKeepsItsHash() { #expect(StableHash.of("shop") == 0x6C07_6A58_1555_C566) }

    @Test func aSeedKeepsItsNumbers() {
        var random = SeededRandomGenerator(seed: 7)
        #expect(random.next() == 0x63CB_E1E4_5932_0DD7)
    }

    @Test func groupsKeepTheDigestInLoginCookies() {
        var rule = AccessRule()
        rule.allow = ["group:ops", "group:dba"]
        #expect(AccessRules([rule]).groupsDigest == 0xA50D_B800)
    }

    @Test func aTargetKeepsItsLocalPort() throws {
        let route = try #require(EndpointNetworkTarget(portsPath: Array("/ports/plant/db.corp%3A5432".utf8)))
        let ports = LocalPortAssignments(owner: "https://one")
        #expect(ports.candidatePorts(for: route, in: 20_000...29_999).first == 20_836)
    }
}
