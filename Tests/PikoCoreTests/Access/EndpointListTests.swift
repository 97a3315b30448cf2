// SPDX-License-Identifier: MIT
// `piko forward list` against the checks of a connection, and the choice among sticky agents.

import TestSupport
import Testing

@testable import PikoCore

private struct NoExclusions: RevocationLookup {
    func isRevoked(_ names: [PrincipalName]) -> Bool { false }
    func hasLoggedOut(_ identity: SSOIdentity) -> Bool { false }
}

struct EndpointListTests {
    private static let lists = [
        ["everyone"], ["token"], ["ANN@example.com"], ["*@example.com"], ["group:dba"], ["group:dev", "token"],
        ["everyone", "group:dba"], (0..<100).map { "user\($0)@example.com" } + ["ann@example.com"],
    ]

    private static var grants: [TokenGrant] {
        let people = [("ann@example.com", true, ["dba"]), ("ann@example.com", false, []), ("eve@other.org", true, [])]
        let logins = people.compactMap { account, hasAddress, groups in
            SSOIdentity(
                subject: "id", account: account, hasAddress: hasAddress, groups: groups, mark: 0,
                start: WallTime(unixMilliseconds: 0), end: WallTime(unixMilliseconds: 9000))
        }
        let tokens = [["db"], ["other"]].compactMap { endpoints in
            var claims = TokenClaims()
            claims.endpoints = endpoints
            return try? TokenRules().grant(claims, now: 0).get()
        }
        return logins.map { TokenGrant($0) } + tokens
    }

    private static func rules(_ allow: [String]) -> AccessRules {
        var rule = AccessRule()
        (rule.endpoints, rule.allow) = (["db"], allow)
        return AccessRules([rule])
    }

    /// Whether a connection passes the server's rule and then the agent's list.
    private static func connects(_ grant: TokenGrant, _ allow: [String], _ allowed: AllowedClients?) -> Bool {
        let rule = rules(allow).rule(for: "db")
        return Permissions.denialReason(
            for: Principal(grant), using: "db", by: rule, revocations: NoExclusions(), now: 0)
            == nil
            && allowed?.allowsClient(allow.contains("everyone") ? nil : grant) != false
    }

    @Test("list: it has what a connection reaches, except for what only everyone opens")
    func agreesWithConnections() {
        let agents =
            [nil] + Self.lists.map { Optional(AllowedClients(fieldValue: AllowedClients.encodeHeaderValue($0).utf8)) }
        var listed = 0
        for grant in Self.grants {
            for allow in Self.lists {
                for allowed in agents {
                    // As a peer reads them from gossip.
                    let offers = ServiceAdvertisement.offers(for: .tcp, allowed: allowed)
                        .compactMap { EndpointGossipAttribute(text: EndpointGossipAttribute.offer($0).text)?.offer }
                    let list = EndpointList(
                        for: grant, from: nil, online: ["db": offers], offline: [:], rules: Self.rules(allow),
                        revocations: NoExclusions(), now: 0)
                    let isNamed = Self.connects(grant, allow.filter { $0 != "everyone" } + ["group:none"], nil)
                    #expect(list.rows.count == (isNamed && Self.connects(grant, allow, allowed) ? 1 : 0))
                    listed += list.rows.count
                }
            }
        }
        #expect(listed > 20)
    }

    @Test("sticky: a forward keeps its agent, and forwards without one are spread over all")
    func affinity() {
        let agents = (1...3).compactMap { StickyAgentID("agent00\($0)route00\($0)") }
        let marks = agents.map(EndpointGossipAttribute.agent) + [.unhealthy]
        var counts: [StickyAgentID?: Int] = [:]
        for seed in UInt64(0)..<300 {
            let choice = StickyAgentPreference(seed: seed, last: nil).selectAgent(among: marks)
            counts[choice, default: 0] += 1
            #expect(StickyAgentPreference(seed: seed, last: nil).selectAgent(among: marks.reversed()) == choice)
            let sent = StickyAgentPreference(seed: seed, last: agents[1]).fieldValue
            #expect(StickyAgentPreference(fieldValue: sent.utf8)?.selectAgent(among: marks) == agents[1])
        }
        #expect(agents.allSatisfy { counts[$0, default: 0] > 60 })
    }
}
