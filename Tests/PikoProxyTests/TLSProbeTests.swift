// SPDX-License-Identifier: MIT
// What a pool concludes from a TLS handshake with a service that is configured with http://.

import PikoEngine
import Testing

@testable import PikoProxy

@Suite struct TLSProbeTests {
    @Test func requestsShareOneHandshakeAndLaterOnesGetItsResult() {
        var probe = TLSProbe()
        let actions = (0..<3).map { _ in probe.ask { _ in } }
        #expect(actions == [.dial, .wait, .wait])
        #expect(probe.handshakeDidEnd(error: nil).count == 3)

        let later = probe.ask { _ in }
        #expect(later == .answer(speaksTLS: true))
        #expect(probe.handshakeDidEnd(error: .closed).isEmpty && probe.speaksTLS == true)
    }

    @Test(arguments: [(EngineError.timeout, true), (.handshakeEnded, true), (.refused, false), (.closed, false)])
    func onlyAServiceThatWasReachedIsKnownNotToSpeakTLS(error: EngineError, wasReached: Bool) {
        var probe = TLSProbe()
        _ = probe.ask { _ in }
        #expect(probe.handshakeDidEnd(error: error).count == 1)
        #expect(probe.speaksTLS == (wasReached ? false : nil))

        let next = probe.ask { _ in }
        #expect(next == (wasReached ? .answer(speaksTLS: false) : .dial))
    }
}
