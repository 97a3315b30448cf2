// SPDX-License-Identifier: MIT
// What a user is told to do about a failed connection to a server. No sockets.

import PikoCore
import PikoEngine
import TestSupport
import Testing

@testable import PikoClient

extension DialFailure {
    static func refused(status: Int, text: String) -> DialFailure {
        .refused(Refusal(status: status, body: Array("{\"error\":\"\(text)\"}".utf8)))
    }
}

@Suite(.blocking) struct DialHintTests {
    private let url = ConfiguredURL(host: "piko.example.com", port: 8000)
    private let names = SettingNameFormatter(hasFile: true)

    @Test("a device asks for another token only if the server does not accept its own, or its name")
    func token() {
        let texts = TokenFault.disclosedCases.filter {
            DialFailure.refused(status: 401, text: "\($0.text)").concernsToken
        }
        #expect(texts == [.invalid, .expired, .removedTenant])
        #expect(DialFailure.refused(status: 410, text: "").concernsToken)
    }

    @Test(
        "hint: a wrong port names the right one for agents and for forwards",
        arguments: [
            DialFailure.refused(status: 400, text: "missing endpoint id"), .refused(status: 404, text: "not found"),
            .malformed("no HTTP"),
        ])
    func wrongPort(failure: DialFailure) throws {
        let agent = try #require(failure.hint(url, .upstream, names))
        #expect(agent.hasSuffix("the server's upstream port, by default 8001"))
        let forward = try #require(failure.hint(url, .proxy, names))
        #expect(forward.hasSuffix("the server's proxy port, by default 8000"))
    }

    @Test(
        "hint: each failure names the setting or the process to look at",
        arguments: [
            (.refused(status: 401, text: "missing authorization"), "connect.token_file"),
            (.refused(status: 401, text: "unknown tenant"), "connect.tenant_id"),
            (.refused(status: 400, text: "this port speaks TLS"), "https://"),
            (.refused(status: 502, text: "no available upstreams"), "start an agent"),
            (.refused(status: 502, text: "upstream unreachable"), "start the service"),
            (.refused(status: 421, text: "host not served"), "proxy.domains"),
            (.proxy("p:1", .credentials), "USER:PASSWORD"),
            (.proxy("p:1", .refused(status: 403, reason: "")), "CONNECT to piko.example.com:8000"),
        ] as [(DialFailure, String)])
    func others(failure: DialFailure, words: String) throws {
        #expect(try #require(failure.hint(url, .proxy, names)).contains(words))
    }

    @Test("hint: a setting has the name that the user gave it")
    func settingNames() throws {
        let failure = DialFailure.refused(status: 401, text: "\(TokenFault.missing.text)")
        let secure = ConfiguredURL(scheme: .https, host: "piko.example.com", port: 8001)
        let hint = { failure.hint(secure, .upstream, $0) }
        #expect(hint(SettingNameFormatter(hasFile: true)) == "set connect.token_file or connect.token")
        #expect(hint(SettingNameFormatter(hasFile: false)) == "set --connect.token-file or --connect.token")
        #expect(
            hint(SettingNameFormatter(hasFile: true, flags: ["connect.token"])) == "set connect.token_file or --connect.token")
        // Otherwise 'piko login' would change nothing.
        #expect(failure.hint(url, .upstream, names)?.hasSuffix("works if this port has a certificate") == true)
    }

    @Test("hint: nobody is sent for a token where only a login works")
    func people() {
        func hint(_ body: String) -> String? {
            DialFailure.refused(Refusal(status: 401, body: Array(body.utf8))).hint(url, .proxy, names)
        }
        let login = "run 'piko login http://piko.example.com:8000'"
        #expect(hint("{\"error\":\"login required\"}") == "\(login), or set connect.token_file")
        let cause = AccessRefusal.peopleOnly
        #expect(hint("{\"error\":\"login required\",\"cause\":\"\(cause)\"}") == "\(login), and set no token")
    }

    @Test("hint: a token that is cut off anywhere is called so, and no damage gets a control character into a hint")
    func damagedTokens() {
        // {"alg":"HS256"} and {"sub":"\u001b[2J"}
        let token = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJcdTAwMWJbMkoifQ." + String(repeating: "A", count: 43)
        func hint(_ text: String) -> String { UnverifiedToken(text).hintForInvalid(at: .proxy, fileSetting: "") ?? "" }
        for length in 3..<token.count { #expect(hint(String(token.prefix(length))).contains("cut off")) }
        #expect(hint(token).hasSuffix("(alg HS256, sub ?[2J)"))

        var random = SeededRandomGenerator(seed: 1)
        for _ in 0..<500 {
            var bytes = Array(token.utf8)
            bytes[Int.random(in: bytes.indices, using: &random)] = UInt8.random(in: 0...255, using: &random)
            let text = String(decoding: bytes, as: UTF8.self)
            let page = IntermediaryResponse(status: 302, body: bytes) { _ in String(text.suffix(45)) }.summary
            #expect((hint(text) + page).utf8.allSatisfy { $0 >= 0x20 })
        }
    }

    @Test(
        "hint: an ingress gets no advice about the ports or the scheme of a node",
        arguments: [
            DialFailure.transport(.truncated), .malformed("no HTTP"), .refused(status: 404, text: "not found"),
            .refused(status: 400, text: "this port speaks TLS"), .unsupported(""),
            .refused(status: 400, text: "this port is for clients, not for agents"),
        ])
    func ingress(failure: DialFailure) {
        let hint = failure.hint(ConfiguredURL(scheme: .https, host: "piko.example.com", port: 443), .upstream, names)
        #expect(!["8001", "https://", "set domain", "upgrade"].contains { hint?.contains($0) == true })
    }

    @Test("hint: there is none if the next attempt may succeed by itself")
    func none() {
        #expect(DialFailure.refused(status: 503, text: "node is shutting down").hint(url, .upstream, names) == nil)
        #expect(DialFailure.transport(.reset).hint(url, .upstream, names) == nil)
    }
}
