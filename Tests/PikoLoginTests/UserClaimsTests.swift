// SPDX-License-Identifier: MIT
// Whose address rules may believe: what the provider says about it, and what Microsoft Entra says about guests.

import TestSupport
import Testing

@testable import PikoCore
@testable import PikoLogin

#if canImport(FoundationEssentials)
    import FoundationEssentials
#else
    import Foundation
#endif

struct UserClaimsTests {
    private static let microsoft = "https://login.microsoftonline.com/00000000-0000-0000-0000-000000000000/v2.0"

    private func judge(
        _ claims: String, _ issuer: String = microsoft, trust: Bool = true, email: String = "ann@example.com"
    ) throws -> (Bool, String) {
        var login = LoginConfiguration()
        (login.issuer, login.trustEmail) = (issuer, trust)
        let text = "{\"sub\": \"1\", \"email\": \"\(email)\"\(claims)}"
        let (counts, hint) = try JSONDecoder().decode(UserClaims.self, from: Data(text.utf8)).evaluateEmailTrust(
            under: login)
        return (counts, hint ?? "")
    }

    @Test("the address of a guest does not count with trust_email, if Microsoft says that it is of nobody's domain")
    func guests() throws {
        for value in ["false", "0", "\"0\"", "\"false\"", "null", "[]"] {
            #expect(try !judge(", \"xms_edov\": \(value)").0, "\(value)")
            #expect(try !judge(", \"email_verified\": true, \"xms_edov\": \(value)").0, "\(value)")
            #expect(try judge(", \"xms_edov\": \(value)", "https://id.example.com").0, "only Microsoft's counts")
        }
        for value in ["true", "1", "\"1\"", "\"true\""] {
            #expect(try judge(", \"xms_edov\": \(value)") == (true, ""), "\(value)")
            #expect(try !judge(", \"xms_edov\": \(value)", trust: false).0)
        }
        let (counts, hint) = try judge("")
        #expect(counts && hint.contains("add the optional claims email and xms_edov"))
        #expect(try judge("", "https://id.example.com") == (true, ""))
        #expect(try judge("", "https://id.example.com", trust: false).1.contains("login.trust_email"))
    }

    @Test("the company address of a private Google account counts only with trust_email")
    func privateGoogleAccounts() throws {
        let google: String = "https://accounts.google.com"
        let verified: String = ", \"email_verified\": true"
        let (counts, hint): (Bool, String) = try judge(verified, google, trust: false)
        #expect(!counts && hint.contains("login.trust_email"))
        #expect(try judge(verified, google) == (true, ""))
        #expect(try judge(verified, "https://id.example.com", trust: false) == (true, ""))
        // A Workspace can have several domains.
        #expect(try judge("\(verified), \"hd\": \"example.org\"", google, trust: false) == (true, ""))
        for (email, counts) in [("ann@Gmail.com", true), ("ann@googlemail.com", true), ("ann@notgmail.com", false)] {
            #expect(try judge(verified, google, trust: false, email: email).0 == counts, "\(email)")
        }
    }

    private func identity(_ claims: String) throws -> (SSOIdentity?, hint: String) {
        var (rule, login, hint) = (AccessRule(), LoginConfiguration(), String?.none)
        (rule.endpoints, rule.allow, login.issuer) = (["*"], ["group:dba"], Self.microsoft)
        let person = try JSONDecoder().decode(UserClaims.self, from: Data("{\"sub\": \"1\", \(claims)}".utf8))
        return (person.makeIdentity(login, rules: AccessRules([rule]), from: 1, to: 2, hint: &hint), hint ?? "")
    }

    @Test("each provider names groups in its own way")
    func groups() throws {
        for claims in [
            "\"groups\": [\"dba\", \"staff\"]", "\"groups\": \"dba\"", "\"cognito:groups\": [\"dba\"]",
            "\"https://example.com/groups\": [\"dba\"]", "\"groups\": null, \"cognito:groups\": [\"dba\"]",
        ] {
            #expect(try identity(claims).0?.groups == ["dba"], "\(claims)")
        }
        #expect(try identity("\"groups\": [], \"cognito:groups\": [\"dba\"]").0?.groups == [])
    }

    @Test("Microsoft Entra names no groups of a person who is in too many, and the log says what to set")
    func tooManyGroups() throws {
        let sources = "\"_claim_names\": {\"groups\": \"src1\"}, \"_claim_sources\": {\"src1\": {}}"
        for claims in [sources, "\"hasgroups\": \"true\"", "\"hasgroups\": true"] {
            let (person, hint) = try identity(claims)
            let identity = try #require(person)
            #expect(identity.lacksGroups && hint.contains("restrict the groups claim"), "\(claims)")
            #expect(SSOIdentity(text: identity.text) == identity)
        }
        #expect(try identity("\"email\": \"a@example.com\"").0?.lacksGroups == false)
    }

    @Test("a provider that had to ask who it is says when it did, or nothing")
    func loginTime() throws {
        let attempt = OAuthLoginState(
            id: "i", browser: "b", start: WallTime(unixMilliseconds: 1_000_000), goal: PostLoginDestination(),
            forcesPrompt: true)
        let cases: [(String, Bool?)] = [
            ("\"auth_time\": 950", true), ("\"auth_time\": 900", false), ("\"exp\": 1", nil),
        ]
        for (claims, isAnswered) in cases {
            let person = try JSONDecoder().decode(UserClaims.self, from: Data("{\"sub\": \"1\", \(claims)}".utf8))
            #expect(attempt.isReauthenticationSatisfied(by: person) == isAnswered, "\(claims)")
        }
    }
}
