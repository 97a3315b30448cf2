// SPDX-License-Identifier: MIT
// What an agent reports when its service refuses connections, and how long requests then wait.

import PikoCore
import TestSupport
import Testing

struct ServiceOutageTests {
    @Test(arguments: [
        (isProbe: false, after: Deadline.at(2_000), wait: TimeAmount.seconds(10)),
        (isProbe: true, after: 5_000, wait: 5_000),
        (isProbe: false, after: 3_600_000, wait: 3_000),
    ])
    func requestsWaitForWhatIsLeftOfTheTimeout(isProbe: Bool, after: Deadline, wait: TimeAmount) throws {
        var tracker = OutageTracker()
        _ = tracker.recordSuccessfulConnect(at: 0)
        let (first, second) = (
            tracker.recordFailedConnect(isProbe: isProbe, at: after),
            tracker.recordFailedConnect(isProbe: false, at: after)
        )
        let received = try #require(first)
        #expect(received.remainingQueueTime(timeout: 10_000) == wait)
        #expect(received.remainingQueueTime(timeout: 0) == 0)
        #expect(second == nil, "a further failure must not prolong the wait")
    }
}
