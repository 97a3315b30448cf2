// SPDX-License-Identifier: MIT
// Which URLs an issuer's metadata may name.

import PikoCore
import Testing

@testable import PikoTokens

struct OIDCDiscoveryTests {
    @Test(
        "discovery: metadata cannot lead from a protected issuer to a URL in clear",
        arguments: [
            ("http://localhost:9000", "http://10.0.0.2/token", false),
            ("http://localhost:9000", "http://10.0.0.1/token", true),
            ("http://localhost:9000", "https://10.0.0.2/token", true),
            ("https://sso.example.com", "http://localhost/token", false),
            ("http://10.0.0.2", "http://10.0.0.2/token", true),
        ])
    func protection(issuer: String, url: String, isAccepted: Bool) {
        let machine = LocalMachine { ["10.0.0.1"] }
        #expect((OIDCDiscovery.location(url, namedBy: issuer, on: machine) != nil) == isAccepted)
    }
}
