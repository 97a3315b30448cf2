// SPDX-License-Identifier: MIT
// Digests that nodes gossip or put into cookies. All releases must compute the same ones.

import PikoCore
import Testing

@testable import PikoControl

struct AgentDigestTests {
    private let listener = ClusterListenerID(id: "1f", endpoint: "shop")
    private var agent = AgentHandshake()

    init() {
        agent.tenant = "acme"
        agent.process = 7
        agent.isExclusive = true
    }

    @Test func aListenerKeepsItsPublicNameAndItsCookie() {
        #expect(listener.publicName?.id == "Jr1UuxNaPV0LbXg0jSPuHoI00lI=")
        #expect(listener.stickyAgentID(service: "s1")?.description == "fq1LYSUlgEFZkkfX")
    }

    @Test func anAgentKeepsItsOwnerIdentityAndLockScope() {
        #expect(agent.ownershipAttribute(for: "shop")?.text == "exclusive-C8WYYJM9v9YipeZBfwa6-zhl1AWqclYQg8bSYu5Zm")
        #expect(agent.identity == "4aBWK6sr2PFC8oSBbTsgi/OwG7E=")
        let lock = AgentLivenessLock(AgentLivenessLock(scope: "machine", number: 5), of: agent)
        #expect(lock?.description == "jJp4GYSEwp/xqg0zsOqyk89q3Yc=.5")
    }
}
