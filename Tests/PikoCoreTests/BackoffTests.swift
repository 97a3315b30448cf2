// SPDX-License-Identifier: MIT
// How long agents wait between retries. No clock and no random generator: the randomness is passed in.

import TestSupport
import Testing

@testable import PikoCore

@Suite struct BackoffTests {
    @Test("backoff: the maximum wait doubles from 100 ms to 15 s and stays there")
    func growth() {
        var backoff = Backoff()
        let waits = (0..<10).map { _ in backoff.next(1) }
        #expect(waits == [100, 200, 400, 800, 1600, 3200, 6400, 12_800, 15_000, 15_000])
    }

    @Test("backoff: with full jitter a wait can be zero")
    func jitter() {
        var backoff = Backoff()
        #expect((0..<5).allSatisfy { _ in backoff.next(0) == 0 })
    }

    @Test("backoff: a minimum or maximum for one wait does not affect the next")
    func bounds() {
        var backoff = Backoff()
        #expect(backoff.next(1, atLeast: 1000) == 1000)
        #expect(backoff.next(1) == 200)
        #expect(backoff.next(1, atMost: 300) == 300)
        #expect(backoff.next(1) == 800)
    }

    @Test("backoff: with equal jitter a wait is at least half of the maximum")
    func ownBounds() {
        var backoff = Backoff(from: 500, to: 3000)
        #expect([0, 1, 0.5, 0, 1].map { backoff.nextWithEqualJitter($0) } == [250, 1000, 1500, 1500, 3000])
        backoff.reset()
        #expect([0, 2, 3, .max].map(backoff.delay(afterRetries:)) == [500, 2000, 3000, 3000])
    }

    @Test("backoff: after a success the next wait is short again")
    func reset() {
        var backoff = Backoff()
        for _ in 0..<6 { _ = backoff.next(1) }
        backoff.reset()
        #expect(backoff.next(1) == 100)
    }
}
