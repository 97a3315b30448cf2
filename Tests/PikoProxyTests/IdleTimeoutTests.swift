// SPDX-License-Identifier: MIT
// How long clients can keep a connection for their next request.

import PikoCore
import PikoEngine
import TestSupport
import Testing

@testable import PikoProxy

struct IdleTimeoutTests {
    @Test("load balancers can keep idle connections for 620 s, unless a timeout is configured")
    func balancers() throws {
        var settings = HTTPProxySettings()
        settings.trustedProxies = TrustedProxies(["192.0.2.0/24"])
        let balancer = try #require(SocketAddress(host: "192.0.2.1", port: 1))
        let client = try #require(SocketAddress(host: "198.51.100.1", port: 1))
        #expect(settings.idleTimeout(of: balancer) == 620_000 && settings.idleTimeout(of: client) == 300_000)
        settings.idleTimeout = 60_000
        #expect(settings.idleTimeout(of: balancer) == 60_000)
    }
}
