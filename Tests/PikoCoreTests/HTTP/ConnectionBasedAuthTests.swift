// SPDX-License-Identifier: MIT
// Logins that belong to a connection: how requests and responses show them, and what the next hop gets.

import Testing

@testable import PikoCore
@testable import TestSupport

@Suite struct ConnectionBasedAuthTests {
    @Test("login: NTLM and Negotiate log in the connection, Basic and Bearer a request")
    func credentials() {
        for (value, expected) in [
            ("NTLM TlRM", true), ("negotiate YII", true), ("Nego2 x", true), ("Basic TlRM", false),
            ("Bearer negotiate", false), ("", false),
        ] {
            let (head, fault) = parseRequest("GET / HTTP/1.1\r\nHost: a.b\r\nAuthorization: \(value)\r\n\r\n")
            #expect(fault == nil && head.traits.logsIn == expected, "\(value)")
        }
    }

    @Test("login: a 401 can offer it in any place")
    func challenges() {
        for (lines, expected) in [
            ("401 No\r\nWWW-Authenticate: Negotiate\r\n", true),
            ("401 No\r\nWWW-Authenticate: Basic realm=\"a\"\r\nwww-authenticate: ntlm\r\n", true),
            ("401 No\r\nWWW-Authenticate: Basic realm=\"a\", NTLM\r\n", true),
            ("401 No\r\nWWW-Authenticate: Basic realm=\"ntlm\"\r\n", false), ("401 No\r\n", false),
            ("200 OK\r\nWWW-Authenticate: Negotiate oY\r\n", false),
        ] {
            let (head, fault) = parseResponse("HTTP/1.1 \(lines)Content-Length: 0\r\n\r\n")
            #expect(fault == nil && head.traits.asksForLogin == expected, "\(lines)")
            #expect(head.traits.takesOtherLogins == (expected && lines.contains("Basic")), "\(lines)")
        }
    }

    @Test("login: the expectation between nodes is understood, and never reaches a service")
    func expectation() {
        let request =
            "POST / HTTP/1.1\r\nExpect: piko-login\r\nHost: a.b\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n"
        let traits = parseRequest(request).head.traits
        #expect(traits.expectsLogin && traits.expectsContinue)
        #expect(
            rewritten(request) == "POST / HTTP/1.1\r\nHost: a.b\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n")
    }

    @Test("login: if the service closes the connection, the client's closes too")
    func commonEnd() {
        for (endsTogether, fate) in [(true, ClientFate.close), (false, .keep)] {
            var exchange = HTTPExchange(get(), body: .whole, mayKeepClient: true)
            exchange.endsWithUpstream = endsTogether
            var search = UpstreamSearch()
            _ = exchange.handle(.upstreamOpened(confirmed: true, isLast: false), search: &search)
            let said = Array(exchange.handle(.responseHead(response(keepAlive: false)), search: &search))
            #expect(said.contains(.writeResponse(closes: endsTogether)))
            let end = Array(exchange.handle(.downloadEnded(.complete), search: &search))
            #expect(end.last == .finish(.complete, fate))
        }
    }
}
