// SPDX-License-Identifier: MIT
// What the error responses of peers mean. The texts are literal, because released servers send them.

import PikoCore
import Testing

@Suite struct RefusalTests {
    @Test(
        "a refusal says whether trying again can help",
        arguments: [
            (502, "no available upstreams", .afterBackoff), (503, "token keys unavailable", .afterBackoff),
            (401, "expired token", .withNewToken), (401, "invalid token", .afterChange),
            (401, "login required", .afterChange), (403, "network not allowed", .afterChange),
            (401, "revoked token", .never), (401, "endpoint not permitted", .never),
            (401, "tenant was removed", .never), (403, "a rule of a later version", .never),
            (410, "the tunnel has ended", .never), (410, "the agent of this connection has ended", .never),
        ] as [(Int, String, Refusal.Retry)])
    func retry(status: Int, error: String, expected: Refusal.Retry) {
        #expect(Refusal(status: status, body: Array("{\"error\":\"\(error)\"}\n".utf8)).retry == expected)
        #expect(!Refusal(status: status, body: Array("<h1>\(error)</h1>".utf8)).isFinal, "only a node ends a session")
    }

    @Test("a peer's text is shortened, and has no token and no control character")
    func text() {
        let body = "{\"error\":\"bad eyJhbGciOi.e30.AAAA \\u001b[2J\(String(repeating: "x", count: 900))\"}"
        let text = Refusal(status: 400, body: Array(body.utf8)).text
        #expect(text.hasPrefix("bad [redacted] ?[2Jxx") && text.count == 200)
    }
}
