// SPDX-License-Identifier: MIT
// `allow_requests`: which requests a listener forwards.

import Foundation
import Testing

@testable import PikoCore
@testable import TestSupport

@Suite(.blocking) struct RequestAllowListTests {
    private let list = RequestAllowList([
        "GET /api/*", "POST /issue", "PUT /issue/*/comment", "GET /repos/{owner}/{repo_id}", "GET /raw/%7Bid%7D",
    ])

    private func head(_ line: String, _ fields: String = "") -> RequestHead {
        let (head, fault) = parseRequest("\(line) HTTP/1.1\r\nHost: a\r\n\(fields)\r\n")
        #expect(fault == nil, "\(line)")
        return head
    }

    @Test(
        "allow_requests: method and whole segments match",
        arguments: [
            "GET /api/", "GET /api/a/b%20c?method=card&url=x", "GET http://a/api/x", "POST /issue?a=_method",
            "POST /%69ssue", "PUT /issue/7/comment", "GET /repos/a/b?c=/d", "GET /raw/%7bid%7d", "GET /api/a%2fb%2Fc",
        ])
    func permitted(line: String) { #expect(list.refusal(of: head(line)) == nil) }

    @Test(
        "allow_requests: other requests, paths with two meanings and overriding parameters are refused",
        arguments: [
            "GET /api", "GET /apis/x", "GET /API/x", "HEAD /api/x", "get /api/x", "POST /issue/", "POST /issue/7",
            "PUT /issue/7/8/comment", "PUT /issue/%20/comment", "PUT /issue/7%3f/comment", "OPTIONS *",
            "GET /api/../admin", "GET /api/%2e%2e/admin", "GET /api/..;/admin", "GET /api/%252e", "GET /api%2fb",
            "GET /api/a%5cb", "GET /api//x", "GET /api/%00", "GET /api/%c0%ae", "POST /issue?_method=PUT",
            "POST /issue?a=1;%5FMETHOD=PUT", "POST /issue?.method=PUT", "POST /issue?_method%5B%5D=PUT",
            "GET /api/x?rest_route=/admin", "GET /api/x?_url=/admin", "POST /issue?x-http-method-override=PUT",
            "GET /repos/a", "GET /repos/a/", "GET /repos/a/b/", "GET /repos/a/b/c", "GET /raw/7", "GET /repos/a%2Fb",
            "GET /repos/a/b%2Fc", "GET /api/..%2Fadmin", "GET /api/%2Fa", "GET /api/a%20%2Fb", "GET /api/a%252Fb",
        ])
    func refused(line: String) { #expect(list.refusal(of: head(line)) != nil) }

    @Test(
        "allow_requests: upgrades and overriding headers are refused",
        arguments: [
            "Connection: Upgrade\r\nUpgrade: websocket", "X-HTTP-Method-Override: PUT", "X_HTTP_Method: PUT",
            "X-Original-URL: /admin", "x.rewrite.url: /admin", "Destination: /admin", "Destination: /api/x",
            "X-Original-URL: /api/x\r\nX-Original-URL: /admin", "X-Original-URL: /admin/api/x",
            "X-Original-URL: https://b/api/x", "X-Original-URL: https://a/admin/api/x", "X-Original-URL: GET",
            "X-Original-Method: get", "X-Original-Method: /api/x", "X-Original-URL:", "X-Original-URL: /API/x",
        ])
    func headers(field: String) { #expect(list.refusal(of: head("GET /api/x", "\(field)\r\n")) != nil) }

    @Test(
        "allow_requests: a header that repeats the request's own method, target or URL overrides nothing",
        arguments: ["X-Original-URL: /api/x?a", "X-Original-URL: https://a/api/x?a", "X-Forwarded-Method: GET"])
    func repeats(field: String) { #expect(list.refusal(of: head("GET /api/x?a", "\(field)\r\n")) == nil) }

    @Test("allow_requests: a path passes only if servers that decode it zero, one and two times stay within one rule")
    func readings() {
        /// Where a server routes the path: it decodes, splits, and resolves dot segments and double slashes.
        func route(_ path: String, decodings: Int) -> [String] {
            let decoded = (0..<decodings).reduce(path) { text, _ in text.removingPercentEncoding ?? text }
            var segments: [String] = []
            for name in decoded.split(separator: "/") where name != "." {
                if name == ".." { _ = segments.popLast() } else { segments.append(String(name)) }
            }
            return decoded.hasSuffix("/") ? segments + [""] : segments
        }
        func matches(_ rule: ArraySlice<String>, _ path: ArraySlice<String>) -> Bool {
            guard let wanted = rule.first, let sent = path.first else { return rule.isEmpty && path.isEmpty }
            if rule == ["*"] { return true }
            let isMatch = ["*", "{x}"].contains(wanted) ? !sent.isEmpty : wanted == sent
            return isMatch && matches(rule.dropFirst(), path.dropFirst())
        }

        var random = SeededRandomGenerator(seed: 1)
        func pick(_ choices: [String], upTo count: Int) -> [String] {
            (0..<Int.random(in: 1...count, using: &random)).map { _ in choices.randomElement(using: &random)! }
        }

        let plain = ["/a", "/b", "%2Fa", "%2fb"]
        let odd = ["/", "%2F", "/..", "%2F..", "%2f.", "%252Fa", "/%2e%2e", "%2F%252e%252e", "%25%32%46b"]
        var slashesPassed = 0
        for round in 0..<3000 {
            let rules = (0..<2).map { _ in pick(["a", "b", "{x}", "*"], upTo: 3) }
            let isPlain = round.isMultiple(of: 2)
            let path = "/a" + pick(isPlain ? plain : plain + odd, upTo: 4).joined()
            let routes = (0...2).map { route(path, decodings: $0) }
            let isWithinOne = rules.contains { rule in routes.allSatisfy { matches(rule[...], $0[...]) } }

            let list = RequestAllowList(rules.map { "GET /" + $0.joined(separator: "/") })
            let passes = list.refusal(of: head("GET \(path)")) == nil
            #expect(passes == isWithinOne || !passes && !isPlain, "\(path) with \(rules)")
            if passes, path.contains("%") { slashesPassed += 1 }
        }
        #expect(slashesPassed > 100)
    }

    @Test("allow_requests: a form is refused if it overrides the method, or cannot be checked")
    func forms() {
        func verdict(_ type: String?, _ body: String, framing: String? = nil) -> MethodOverrideScanner.Verdict {
            let framing = framing ?? "Content-Length: \(body.utf8.count)"
            let fields = (type.map { "Content-Type: \($0)\r\n" } ?? "") + framing
            let head = head("POST /issue", "\(fields)\r\n")
            return Array(body.utf8).withUnsafeBytes { MethodOverrideScanner.scanForm(on: head, body: $0) }
        }
        let (form, parts) = ("application/x-www-form-urlencoded", "Multipart/Form-Data; boundary=b")
        let part = { (name: String) in "--b\r\nContent-Disposition: form-data; \(name)\r\n\r\nPUT\r\n--b--\r\n" }
        #expect(verdict(form, "a=1&method=2") == .absent && verdict(parts, part("name=\"file\"")) == .absent)
        #expect(verdict(form, "a=1&_method=PUT") == .possible && verdict(nil, "_method=PUT") == .possible)
        for name in ["name=\"_method\"", "NAME = _method", "name*=utf-8''%5fmethod"] {
            #expect(verdict(parts, part(name)) == .possible, "\(name)")
        }
        for body in ["%5D%5B_method=PUT", "a=+_METHOD", "a=%255Fmethod", "Content-ID: _method\r\n", "a=\"_me\\thod\""] {
            #expect(verdict(form, body) == .possible && verdict(parts, body) == .possible, "\(body)")
        }
        #expect(verdict(form, "payment_method=card&payment%5Fmethod=card&_methods=2&a=_method_id") == .absent)
        #expect(verdict(form, "a", framing: "Content-Length: 2") == .needsMore)
        for framing in ["Transfer-Encoding: chunked", "Content-Length: 32769"] {
            #expect(verdict(form, "", framing: framing) == .unscannable)
            #expect(verdict("application/json", "", framing: framing) == .absent)
        }
    }

    @Test(
        "allow_requests: a rule has one meaning",
        arguments: [
            "GET", "/a", "* /a", "get /a", "TRACE /*", "GET a", "GET /a*", "GET /a?b=1", "GET /a/../b", "GET /a%2Fb",
            "GET {a}", "GET /{}", "GET /{a", "GET /{a}.json", "GET /{a}{b}", "GET /{a/b}", "GET /{a...}", "GET /{*a}",
        ])
    func rules(text: String) { #expect(!RequestAllowList.isValidRule(text)) }
}
