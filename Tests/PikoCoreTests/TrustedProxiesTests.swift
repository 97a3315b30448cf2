// SPDX-License-Identifier: MIT
// Which address in X-Forwarded-For is the client's, and whom the server believes.

import Testing

@testable import PikoCore
@testable import TestSupport

@Suite struct TrustedProxiesTests {
    private let proxies = TrustedProxies(["10.0.0.0/8", "2001:db8::1"])

    private func client(of sender: String?, _ lists: String...) -> String? {
        let fields = lists.map { "X-Forwarded-For: \($0)\r\n" }.joined()
        let (head, fault) = parseRequest("GET / HTTP/1.1\r\nHost: a\r\n\(fields)\r\n")
        #expect(fault == nil)
        return withExtendedLifetime(head) {
            proxies.client(of: sender.flatMap { NumericAddress($0) }, head.fields)?.description
        }
    }

    @Test("trusted proxies: the client is the last address that is no trusted proxy")
    func client() {
        #expect(client(of: "10.1.1.1", "6.6.6.6, 192.0.2.1, 10.2.2.2") == "192.0.2.1")
        #expect(client(of: "10.1.1.1", "6.6.6.6, 192.0.2.1", "10.2.2.2") == "192.0.2.1")
        #expect(client(of: "2001:db8::1", "192.0.2.1:4711") == "192.0.2.1")
        #expect(client(of: "10.1.1.1", "10.2.2.2") == "10.2.2.2")
        #expect(client(of: "10.1.1.1", "192.0.2.1, unknown") == "10.1.1.1")
        #expect(client(of: "10.1.1.1") == "10.1.1.1")
    }

    @Test("trusted proxies: rules get the client's address only if no proxy speaks for anybody")
    func verified() {
        func client(_ peer: String, _ lines: String = "") -> String {
            let head = parseRequest("GET / HTTP/1.1\r\nHost: a\r\n\(lines)\r\n").head
            let client = withExtendedLifetime(head) {
                ClientAddress(peer: NumericAddress(peer), port: 9, head.fields, proxies)
            }
            return client.textWithPort + (client.verified == nil ? "?" : "")
        }
        let forwarded = "X-Forwarded-For: 192.0.2.7\r\n"
        #expect(client("::2") == "[::2]:9" && client("10.0.0.1", forwarded) == "192.0.2.7")
        #expect(client("192.0.2.1", forwarded) == "192.0.2.1:9?" && client("10.0.0.1") == "10.0.0.1:9?")
    }

    @Test("addresses have one spelling, and other texts are none")
    func spelling() {
        for (text, shown) in [
            ("2001:DB8:0:0:0:0:0:1", "2001:db8::1"), ("::", "::"), ("1::", "1::"), ("::ffff:1.2.3.4", "1.2.3.4"),
            ("1:0:0:2:0:0:0:3", "1:0:0:2::3"), ("1:0:0:2:3:0:0:4", "1::2:3:0:0:4"),
            ("1::2:3:4:5:6:7", "1:0:2:3:4:5:6:7"), ("64:ff9b::1.2.3.4", "64:ff9b::102:304"),
        ] {
            #expect(NumericAddress(text)?.description == shown)
        }
        for text in [
            "", ":", ":::", "1::2::3", "1:2:3:4:5:6:7", "1:2:3:4:5:6:7:8:9", "1:2:3:4:5:6:7:8:", "::1:", "12345::",
            "::g", "1.2.3", "1.2.3.256", "1.2.3.4.5", "1..2.3", "1:2:3:4:5:6:7:1.2.3.4", "1:2:3:4::5:6:7:8",
        ] {
            #expect(NumericAddress(text) == nil, "\(text)")
        }
    }

    @Test("trusted proxies: others cannot choose their address")
    func others() { #expect(client(of: "192.0.2.9", "6.6.6.6") == "192.0.2.9") }

    @Test("trusted proxies: the node that forwarded a request appended the client's address")
    func forwarded() {
        #expect(client(of: nil, "6.6.6.6, 192.0.2.9") == "192.0.2.9")
        #expect(client(of: nil, "192.0.2.9, 10.1.1.1") == "192.0.2.9")
        #expect(client(of: nil) == nil)
    }

    @Test("trusted proxies: addresses and networks can be configured, names cannot")
    func networks() {
        for text in ["10.0.0.1", "10.0.0.0/8", "::1", "2001:db8::/32"] {
            #expect(TrustedProxies.isNetwork(text), "\(text)")
        }
        for text in ["", "lb", "10.0.0.0/33", "10.0.0.0/", "10.0.0.1:80"] { #expect(!TrustedProxies.isNetwork(text)) }
    }
}
