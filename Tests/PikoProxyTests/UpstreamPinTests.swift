// SPDX-License-Identifier: MIT
// Which requests get the upstream on which a client has logged in.

import PikoCore
import Testing

@testable import PikoProxy

@Suite struct UpstreamPinTests {
    private final class Upstream: IdleUpstream {
        let isRaw = false
        var isOpen = true

        func canTakeRequest(isRepeatable: Bool) -> Bool { isOpen }
        func close() { isOpen = false }
    }

    private func makeRequest(logsIn: Bool = false, forwardedFor: String = "") -> ProxyRequest {
        var request = ProxyRequest()
        request.traits.logsIn = logsIn
        request.forwardedFor = Array(forwardedFor.utf8)
        return request
    }

    @Test func onlyALoginOfASingleClientNeedsThePin() {
        let pin = UpstreamPin<Upstream>()
        #expect(pin.isNeeded(after: makeRequest(logsIn: true), of: .direct))
        #expect(!pin.isNeeded(after: makeRequest(), of: .direct))
        #expect(!pin.isNeeded(after: makeRequest(logsIn: true), of: .http2Stream))
        #expect(!pin.isNeeded(after: makeRequest(logsIn: true, forwardedFor: "10.0.0.1"), of: .direct))
    }

    @Test func anotherClientBehindTheSameLoadBalancerDoesNotInheritTheLogin() {
        var pin = UpstreamPin<Upstream>()
        let upstream = Upstream()
        pin.keep(upstream, after: makeRequest(forwardedFor: "10.0.0.1"))

        #expect(pin.take(for: makeRequest(forwardedFor: "10.0.0.2")) == nil)
        #expect(pin.isNeeded(after: makeRequest(forwardedFor: "10.0.0.1"), of: .direct))
        #expect(pin.take(for: makeRequest(forwardedFor: "10.0.0.1")) === upstream)
        #expect(pin.isEmpty && upstream.isOpen)
    }

    @Test func aNewLoginClosesTheUpstreamOfTheLastOneAndAClosedUpstreamIsDropped() {
        var pin = UpstreamPin<Upstream>()
        let first = Upstream()
        let second = Upstream()
        pin.keep(first, after: makeRequest())
        pin.keep(second, after: makeRequest())
        #expect(!first.isOpen && second.isOpen)

        second.isOpen = false
        #expect(pin.take(for: makeRequest()) == nil)
        #expect(pin.isEmpty)
    }
}
