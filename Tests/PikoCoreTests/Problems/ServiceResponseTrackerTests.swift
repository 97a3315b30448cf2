// SPDX-License-Identifier: MIT
// When a close without a response counts as a failure of the service.

import PikoCore
import Testing

@Suite struct ServiceResponseTrackerTests {
    /// The verdicts for closes that are 20 s apart, given the bytes of the open sessions at each.
    private func verdicts(afterResponse: Bool, openSessionBytes: [UInt64]) -> [Bool] {
        var tracker = ServiceResponseTracker()
        var now = Deadline(uptime: .zero)
        if afterResponse { tracker.recordResponse(at: now) }
        return openSessionBytes.map { bytes in
            now = now + .seconds(20)
            return tracker.hasStoppedResponding(at: now) { bytes }
        }
    }

    @Test("a service that has not responded for 30 s has failed, even if idle sessions are still open")
    func dead() {
        #expect(verdicts(afterResponse: true, openSessionBytes: [0, 0, 0]) == [false, true, true])
        #expect(verdicts(afterResponse: false, openSessionBytes: [9, 9, 9]) == [false, false, true])
    }

    @Test("cancelled queries of an open session are no failure, and neither is a service that never responds")
    func alive() {
        #expect(!verdicts(afterResponse: true, openSessionBytes: [1, 2, 3, 4, 5]).contains(true))
        #expect(!verdicts(afterResponse: false, openSessionBytes: [0, 0, 0]).contains(true))
    }
}
