// SPDX-License-Identifier: MIT
// Which rule of `access` decides about an endpoint, and whom it lets in. Also the checks of the configuration.

import Testing

@testable import PikoConfig
@testable import PikoCore
@testable import TestSupport

struct AccessRulesTests {
    private func rule(_ endpoints: [String], _ allow: [String], networks: [String] = []) -> AccessRule {
        var rule = AccessRule()
        (rule.endpoints, rule.allow, rule.networks) = (endpoints, allow, networks)
        return rule
    }

    private func person(_ account: String, isVerified: Bool = true, groups: [String] = []) -> SSOIdentity {
        SSOIdentity(
            subject: "1", account: account, hasAddress: isVerified, groups: groups, mark: 0,
            start: WallTime(unixMilliseconds: 0), end: WallTime(unixMilliseconds: 1))!
    }

    @Test("a long list is searched by its patterns, and the first rule that fits still decides")
    func longLists() {
        let texts = ["ab", "a*", "", "b", "abc*", "ä*", "*", "ab*", "abc", "b*"] + (0..<5000).map { "x\($0)*" }
        let patterns = texts.compactMap { EndpointPattern($0) }
        let index = EndpointPatternIndex(patterns) { [$0] }
        for name in ["", "a", "ab", "abcd", "äb", "b", "x", "x4999-db", "a*"] {
            #expect(index.candidates(for: name) == patterns.filter { $0.matches(name) }, "\(name)")
        }
        let others = (0..<20).map { rule(["x\($0)"], ["token"]) }
        let rules = AccessRules(others + [rule(["db-*"], ["token"]), rule(["db-1", "web"], ["everyone"])])
        #expect(rules.rule(for: "DB-1")?.admitsEveryone == false && rules.rule(for: "web")?.admitsEveryone == true)
    }

    @Test("the first rule whose endpoints fit decides, in any case; an endpoint that no rule fits is closed")
    func order() throws {
        let rules = AccessRules([
            rule(["hooks"], ["everyone"]), rule(["db-*", "vault"], ["group:dba"]), rule(["web*"], ["token"]),
        ])
        #expect(rules.rule(for: "hooks")?.admitsEveryone == true)
        let vault = try #require(rules.rule(for: "Vault"))
        #expect(!vault.admitsEveryone && !vault.admitsTokens && vault.admitsPeople)
        #expect(rules.rule(for: "DB-1")?.admitsPeople == true && rules.rule(for: "website")?.admitsTokens == true)
        #expect(rules.rule(for: "hooks2") == nil && rules.rule(for: "") == nil)
    }

    @Test("a rule can open a part of an endpoint, which the rest of it closes, for paths that have one meaning only")
    func parts() throws {
        let rules = AccessRules([
            rule(["Shop/hooks", "*/.well-known"], ["everyone"]),
            rule(["shop/near"], ["everyone"], networks: ["10.0.0.0/8"]),
            rule(["shop", "db-*"], ["*@example.com"]), rule(["shop/late"], ["everyone"]),
        ])
        func opens(_ path: String, _ endpoint: String = "shop", from address: String = "8.8.8.8") throws -> Bool {
            let head = parseRequest("GET \(path) HTTP/1.1\r\nHost: a\r\n\r\n").head
            let client = try #require(NumericAddress(address))
            guard let rule = ResolvedRequest(head, at: Site(endpoint: endpoint, access: rules)).rule else {
                return false
            }
            return rule.admitsEveryone && rule.admits(client)
        }
        #expect(try opens("/hooks") && opens("/hooks/a/b?c=d") && opens("/hooks/") && opens("/hooks", "SHOP"))
        #expect(
            try !opens("/hooksx") && !opens("/HOOKS") && !opens("/") && !opens("/a/hooks") && !opens("/hooks", "db-1"))
        #expect(try opens("/.well-known/x") && opens("/.well-known/x", "other") && !opens("/late"))
        #expect(try opens("/near", from: "10.1.2.3") && !opens("/near"))
        #expect(rules.rule(for: "shop")?.admitsEveryone == false && rules.rule(for: "other") == nil)
        let all = [
            rule(["shop/a"], ["everyone"]), rule(["shop/a/b", "shop/a"], ["everyone"]), rule(["shop"], ["token"]),
        ]
        #expect(error(server(all)) == nil)
        for wrong in ["shop/", "shop/a//b", "shop/%61", "shop/../a", "shop/a*", "/a", "a*b/c"] {
            #expect(error(server([rule([wrong], ["everyone"])]))?.contains(wrong) == true, "\(wrong)")
        }
    }

    @Test("people are let in by a verified address, its domain, or a group")
    func people() {
        let cases: [(allow: String, SSOIdentity, Bool)] = [
            ("ann@example.com", person("Ann@Example.com"), true),
            ("ann@example.com", person("ann@example.com", isVerified: false), false),
            ("*@example.com", person("ben@EXAMPLE.com"), true),
            ("*@example.com", person("ben@sub.example.com"), false),
            ("*@example.com", person("ben@notexample.com"), false),
            ("*@example.com", person("ben@example.com.evil"), false),
            ("group:dba", person("ann", groups: ["dba"]), true), ("group: dba", person("ann", groups: ["dba"]), true),
            ("group:dba", person("ann", groups: ["DBA", "dba2"]), false),
            ("token", person("ann@example.com"), false), ("everyone", person("x", isVerified: false), true),
        ]
        for (allow, person, isIn) in cases {
            let rule = AccessRules([rule(["*"], [allow])]).rule(for: "a")
            #expect(rule?.admits(TokenGrant(person)) == isIn, "\(allow) \(person)")
        }
    }

    @Test("a public port is for everyone or for nobody, because its clients can neither log in nor send a token")
    func ports() {
        var (server, port) = (ServerConfiguration(), PublicPort())
        port.endpointID = "db"
        #expect(server.reasonPortIsUnusable(port) == nil)
        server.proxy.auth.hmacSecretKey = "secret"
        #expect(server.reasonPortIsUnusable(port)?.hasPrefix("clients cannot send the token") == true)
        server.access = [rule(["db"], ["everyone"], networks: ["10.0.0.0/8"]), rule(["*"], ["token"])]
        #expect(server.reasonPortIsUnusable(port) == nil)
        port.endpointID = "web"
        #expect(server.reasonPortIsUnusable(port)?.hasPrefix("clients cannot log in on a public port") == true)
        server.access.removeLast()
        #expect(server.reasonPortIsUnusable(port)?.hasPrefix("no rule in access matches this endpoint") == true)
    }

    @Test("networks: clients must be in one of them")
    func networks() throws {
        let near = rule(["a"], ["everyone"], networks: ["10.0.0.0/8", "::1"])
        let rules = AccessRules([near, rule(["*"], ["everyone"])])
        let inner = try #require(rules.rule(for: "a"))
        let open = try #require(rules.rule(for: "b"))
        #expect(!inner.admitsEveryNetwork && open.admitsEveryNetwork)
        #expect(inner.admits(NumericAddress("10.1.2.3")!) && inner.admits(NumericAddress("::1")!))
        #expect(!inner.admits(NumericAddress("11.1.2.3")!) && open.admits(NumericAddress("11.1.2.3")!))
    }

    @Test("only groups that rules name are kept")
    func groups() {
        let rules = AccessRules([rule(["a"], ["group:dba", "group:Domain Admins"]), rule(["*"], ["token"])])
        #expect(rules.referencedGroups(among: ["all", "dba", "Domain Admins", "admins"]) == ["dba", "Domain Admins"])
        #expect(rules.referencesGroups && !AccessRules([rule(["*"], ["token"])]).referencesGroups)
        #expect(rules.groupsDigest != AccessRules([rule(["a"], ["group:dba"])]).groupsDigest)
        #expect(rules.groupsDigest == AccessRules([rule(["z"], ["group:Domain Admins", "group:dba"])]).groupsDigest)
    }

    private func server(_ access: [AccessRule], login: Bool = true, tokens: Bool = true) -> ServerConfiguration {
        var server = ServerConfiguration()
        server.access = access
        server.upstream.auth.hmacSecretKey = String(repeating: "a", count: 32)
        if tokens { server.proxy.auth.hmacSecretKey = String(repeating: "s", count: 32) }
        if login {
            server.login.issuer = "https://id.example.com"
            server.login.clientID = "piko"
            server.login.clientSecret = String(repeating: "c", count: 32)
            server.proxy.publicURL = PublicURL("https://*.piko.example.com")
        }
        return server
    }

    private func error(_ server: ServerConfiguration) -> String? {
        do throws(ConfigurationError) {
            try server.check()
            return nil
        } catch {
            return error.message
        }
    }

    @Test("configuration: rules that could let nobody in are errors")
    func checks() {
        let people = rule(["*"], ["*@example.com"])
        #expect(error(server([rule(["a"], ["token"]), people])) == nil)
        #expect(error(server([], login: false)) == nil)
        #expect(error(server([]))?.hasPrefix("access: expected access rules") == true)
        #expect(error(server([people], login: false))?.hasPrefix("access[0].allow: expected login.issuer") == true)
        #expect(error(server([rule(["*"], ["token"])], tokens: false))?.contains("proxy.auth") == true)
        #expect(error(server([rule([], ["token"])]))?.hasPrefix("access[0].endpoints: expected") == true)
        #expect(error(server([rule(["a*b"], ["token"])]))?.hasPrefix("access[0].endpoints: expected") == true)
        #expect(error(server([people, rule(["b"], [])]))?.hasPrefix("access[1].allow: expected") == true)
        var server = server([people])
        server.login.clientSecret = ""
        #expect(error(server) == "login.client_secret: expected a value, since login.issuer is set")
        server = self.server([people])
        server.proxy.publicURL = PublicURL("http://*.piko.example.com")
        #expect(error(server)?.hasPrefix("proxy.public_url: expected") == true)
        server.proxy.publicURL = PublicURL("http://*.localhost:8000")
        #expect(error(server) == nil)
    }

    @Test("configuration: only known words and addresses are allowed, and an empty list is an error")
    func values() {
        for good in ["everyone", "Token", "a@b", "*@example.com", "group:a b"] {
            #expect(AllowEntry(good) != nil, "\(good)")
        }
        for bad in ["", "all", "*", "@b", "a@", "a@b@c", "*a@b", "a@*.b", "group:", "group: ", "a b@c"] {
            #expect(AllowEntry(bad) == nil, "\(bad)")
        }
        for content in [ConfigurationNode.Content.null, .list([])] {
            let entry = ConfigurationNode.Entry(key: "access", line: 1, value: ConfigurationNode(content, line: 1))
            var server = ServerConfiguration()
            #expect(throws: ConfigurationError.self) {
                try FileReader(ServerConfiguration.keys).read(
                    ConfigurationNode(.mapping([entry]), line: 1), into: &server)
            }
        }
    }

    @Test("serve: rules name people only, and the port for agents must ask for tokens")
    func serve() {
        var server = server([rule(["*"], ["*@example.com", "token"])])
        server.serve = [rule(["dev-*"], ["group:dev"], networks: ["10.0.0.0/8"])]
        server.upstream.auth.hmacSecretKey = ""
        #expect(error(server)?.hasPrefix("serve: expected a key in upstream.auth") == true)
        server.upstream.auth.hmacSecretKey = "a secret of agents with 32 bytes or more"
        #expect(error(server) == nil)
        #expect(AccessRules(server.access, besides: server.serve).referencedGroups(among: ["dev", "other"]) == ["dev"])
        server.serve[0].allow = ["token"]
        #expect(error(server)?.hasPrefix("serve[0].allow: expected users") == true)
    }

    @Test("allow: an agent lets in whom it names, and nobody whom the node does not understand")
    func allowed() throws {
        func admits(_ allow: [String], _ grant: TokenGrant?) -> Bool {
            AllowedClients(fieldValue: AllowedClients.encodeHeaderValue(allow).utf8).allowsClient(grant)
        }
        let ann = TokenGrant(person("ann@example.com", groups: ["a, b"]))
        let token = try TokenRules().grant(TokenClaims(), now: 0).get()
        for allow in ["ANN@example.com", "*@example.com", "group:a, b", "everyone"] {
            #expect(admits(["x@y", allow], ann), "\(allow)")
        }
        #expect(!admits(["ben@example.com", "token", "robots:all"], ann) && !admits([], ann))
        #expect(admits(["token"], token) && !admits(["ann@example.com"], token) && !admits(["token"], nil))
    }
}
