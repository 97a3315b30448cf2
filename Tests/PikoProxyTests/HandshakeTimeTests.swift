// SPDX-License-Identifier: MIT
// The timeout of a client's handshake. Values only.

import PikoCore
import TestSupport
import Testing

@testable import PikoProxy

struct HandshakeTimeTests {
    @Test("handshake: the timeout is that of a request head, or ten seconds if that has no limit")
    func timeout() {
        var settings = HTTPProxySettings()
        settings.readHeaderTimeout = 700
        #expect(settings.handshakeTimeout == 700)
        settings.readHeaderTimeout = 0
        #expect(settings.handshakeTimeout == 10_000)
    }
}
