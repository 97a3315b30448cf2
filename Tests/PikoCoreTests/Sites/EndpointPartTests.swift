// SPDX-License-Identifier: MIT
// Which requests belong to a part of an endpoint, such as shop/api, and what its service sees of the path.

import Testing

@testable import PikoCore
@testable import TestSupport

@Suite(.blocking) struct EndpointPartTests {
    private func table(_ names: [String], _ rules: [AccessRule] = []) -> SiteTable {
        var table = SiteTable()
        var configuration = ServerConfiguration()
        configuration.access = rules
        table.configure(configuration)
        for name in names { table.set(name, isServedHere: true) }
        return table
    }

    private func rule(_ endpoint: String, _ allow: String) -> AccessRule {
        var rule = AccessRule()
        (rule.endpoints, rule.allow) = ([endpoint], [allow])
        return rule
    }

    /// The endpoint that a request for shop.example.com is for.
    private func endpoint(_ path: String, _ table: SiteTable, named: String? = nil) -> String {
        let field = named.map { "x-piko-endpoint: \($0)\r\n" } ?? ""
        let (head, fault) = parseRequest("GET \(path) HTTP/1.1\r\nHost: shop.example.com\r\n\(field)\r\n")
        #expect(fault == nil)
        let site = table.resolveSite(of: RequestRoutingHeaders(head)).exact
        return ResolvedRequest(head, at: site).site.endpoint
    }

    @Test("routes stay in order, each once, while agents come and go")
    func order() {
        var table = table([], [rule("shop/7", "token")])
        var random = SeededRandomGenerator(seed: 1)
        var served: Set<String> = []
        for _ in 0..<500 {
            let name = "shop/\(random.next() % 120)"
            let isServed = random.next() % 3 != 0
            table.set(name, isServedHere: isServed)
            if isServed { served.insert(name) } else { served.remove(name) }

            let expected = served.union(["shop/7"]).sorted { ($0.count, $0) > ($1.count, $1) }
            #expect(table.routes(of: "shop") == expected)
        }
    }

    @Test("the longest name wins, by whole segments, however the path is spelled")
    func names() {
        let table = table(["shop", "shop/api", "shop/api/v2", "other/x"])
        let rows = [
            ("/", "shop"), ("/api", "shop/api"), ("/api/", "shop/api"), ("/api?a=/x", "shop/api"), ("/apix", "shop"),
            ("/API", "shop"), ("/a/api", "shop"), ("/x?/api", "shop"), ("/api/v2/x", "shop/api/v2"),
            ("/api/v22", "shop/api"), ("/x", "shop"),
            // What services read as /api or below it, and what leads out of it again.
            ("/%61pi/x", "shop/api"), ("//api/x", "shop/api"), ("/./api", "shop/api"), ("/api%2fv2", "shop/api/v2"),
            ("/api;v=1/x", "shop/api"), ("/a/../api", "shop/api"), ("/api/..", "shop"), ("/api/%2e%2e/x", "shop"),
            ("/api/v2/../x", "shop/api"), ("/api\\v2", "shop/api/v2"),
        ]
        for (path, name) in rows { #expect(endpoint(path, table) == name, "\(path)") }
        #expect(
            endpoint("/api", table, named: "shop") == "shop/api"
                && endpoint("/", table, named: "shop/api") == "shop/api")
    }

    @Test("the routes below a route are found among neighbours with similar names")
    func routesBelow() {
        let table = table(["a", "a-b", "a.b/c", "a/b", "a/b/c", "a/~", "a0", "a0/b", "ab", "b/a"].map { "shop/\($0)" })
        #expect(table.routes(of: "shop/a") == ["shop/a/b/c", "shop/a/~", "shop/a/b"])
        #expect(table.routes(of: "shop/b") == ["shop/b/a"])
        #expect(table.routes(of: "shop/ab").isEmpty)
    }

    @Test("many other routes do not change where a path leads")
    func manyRoutes() {
        let names = ["shop", "shop/a", "shop/a/b", "shop/b/a/b", "shop/ab"]
        let (few, many) = (table(names), table(names + (0..<RouteIndex.minRoutes).map { "shop/x\($0)" }))
        let segments = ["a", "b", "ab", "%61", "", "..", "a;v", "A"]
        var random = SeededRandomGenerator(seed: 1)
        for _ in 0..<100 {
            let path = (0...random.next() % 4).map { _ in "/" + segments[Int(random.next() % 8)] }.joined()
            #expect(endpoint(path, many) == endpoint(path, few), "\(path)")
        }
        #expect(endpoint("/x7/a", many) == "shop/x7" && endpoint("/a/b/c", many) == "shop/a/b")
    }

    @Test("a part keeps its requests without an agent, if it had one or if a rule closes it")
    func absence() {
        var past = table(["shop"])
        past.set("shop/api", hadAgent: true)
        #expect(endpoint("/api", past) == "shop/api")
        past.set("shop/api", hadAgent: false)
        #expect(endpoint("/api", past) == "shop")
        let closed = table(
            ["shop"], [rule("*/admin", "group:ops"), rule("shop/hooks", "everyone"), rule("*", "token")])
        #expect(endpoint("/admin/x", closed) == "shop/admin" && endpoint("/hooks", closed) == "shop")
        // As another node asks.
        #expect(endpoint("/api/admin/x", closed, named: "shop/api") == "shop/api")
    }

    @Test("a host name has no case, so it also leads to the parts of an endpoint with another case")
    func letters() throws {
        let table = table(["Shop", "shop/api", "Shop/api/login"])
        let (head, _) = parseRequest("GET /api/login HTTP/1.1\r\nHost: shop.example.com\r\n\r\n")
        let site = try #require(table.resolveSite(of: RequestRoutingHeaders(head)).otherwise)
        #expect(site.endpoint == "Shop" && ResolvedRequest(head, at: site).site.endpoint == "shop/api")
    }

    @Test("what is allowed for an endpoint holds for its parts, unless an earlier rule names them")
    func rules() throws {
        let rules = AccessRules([
            rule("shop/api", "token"), rule("shop", "*@example.com"), rule("shop/late", "everyone"),
        ])
        for (name, takesTokens) in [("shop", false), ("Shop/api", true), ("shop/api/v2", true), ("shop/ap", false)] {
            #expect(try #require(rules.rule(for: name)).admitsTokens == takesTokens, "\(name)")
        }
        #expect(rules.rule(for: "shop/late")?.admitsEveryone == false)
        func opensHealth(_ rules: AccessRule...) -> Bool {
            let head = parseRequest("GET /api/health HTTP/1.1\r\nHost: a\r\n\r\n").head
            return ResolvedRequest(head, at: Site(endpoint: "shop/api", access: AccessRules(rules))).isOpenPath
        }
        #expect(opensHealth(rule("*/api/health", "everyone"), rule("shop/api", "token")))
        #expect(!opensHealth(rule("shop/api", "token"), rule("*", "everyone")))
    }

    @Test("with strip_path, the service sees what follows the part, and clients get the part back")
    func strip() throws {
        for (path, rest) in [
            ("/api", "/"), ("/api/", "/"), ("/api?a=b", "/?a=b"), ("/api/x/y?z", "/x/y?z"), ("/api//x", "/x"),
            ("//api/x", "/x"), ("/%61pi%2fx", "/x"), ("/other", "/other"),
        ] {
            let (head, fault) = parseRequest("GET \(path) HTTP/1.1\r\nHost: a\r\n\r\n")
            #expect(fault == nil)
            var rewrite = RequestRewrite()
            rewrite.strippedPath = head.prefixLength(ofRoute: "api")
            let writer = HeadWriter()
            head.write(rewrite, to: writer)
            #expect(String(decoding: writer.bytes, as: UTF8.self).hasPrefix("GET \(rest) HTTP/1.1\r\n"), "\(path)")
        }
        var listener = ListenerConfiguration()
        (listener.endpointID, listener.addr, listener.stripPath) = ("shop/api", "3000", true)
        let view = try #require(ServiceView(listener))
        var client = ClientOrigin(scheme: "https", host: "shop.example.com")
        for (sent, wanted) in [
            ("Location: /login", "Location: /api/login"), ("Location: //a.example/x", "Location: //a.example/x"),
            ("Location: http://shop.example.com:3000/x", "Location: https://shop.example.com/api/x"),
            ("Set-Cookie: a=b; Path=/x", "Set-Cookie: a=b; Path=/api/x"), ("Set-Cookie: a=b", "Set-Cookie: a=b"),
            ("Set-Cookie: __Host-a=b; Secure; Path=/", "Set-Cookie: __Host-a=b; Secure; Path=/"),
        ] {
            let (head, fault) = parseResponse("HTTP/1.1 302 Found\r\n\(sent)\r\n\r\n")
            #expect(fault == nil)
            let writer = HeadWriter()
            head.write(ResponseRewrite(), view.response(to: client), to: writer)
            #expect(String(decoding: writer.bytes, as: UTF8.self).contains("\r\n\(wanted)\r\n"), "\(sent)")
        }
        // `hosts` can give the part a name of its own.
        client.usesRoute = false
        let (head, _) = parseResponse("HTTP/1.1 302 Found\r\nLocation: /x\r\nSet-Cookie: a=b; Path=/\r\n\r\n")
        let writer = HeadWriter()
        head.write(ResponseRewrite(), view.response(to: client), to: writer)
        #expect(!String(decoding: writer.bytes, as: UTF8.self).contains("/api"))
    }
}
