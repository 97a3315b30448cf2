// SPDX-License-Identifier: MIT
// The queue of requests to the admin ports of peers.

import PikoCore
import Testing

@testable import PikoControl

@Suite struct PeerRequestQueueTests {
    private var queue = PeerRequestQueue<Int>()

    @Test mutating func requestsBeyondTheLimitAreSentInOrderAsOthersFinish() {
        var sent = (0..<1_088).flatMap { queue.enqueue($0, to: "n\($0 % 9)").send }
        #expect(sent.count == 64 && queue.isFull)

        for number in 0..<1_088 { sent += queue.finishRequest(to: "n\(number % 9)", hasResponse: true).send }
        #expect(sent == Array(0..<1_088) && !queue.isFull)
    }

    @Test mutating func aFrozenPeerDelaysNoOtherAndCostsOneTimeout() {
        for number in 0..<100 { _ = queue.enqueue(number, to: "frozen") }
        let other = queue.enqueue(100, to: "healthy")
        let timeout = queue.finishRequest(to: "frozen", hasResponse: false)
        #expect(other.send == [100] && timeout.fail == Array(16..<100))
    }

    @Test func aPollForEventsDoesNotQueueWithListsAtAPeerWithManyTunnels() {
        let poll = AdminForwards.Timeout(base: .seconds(3), tunnels: 20_000)
        #expect(poll.isShort && poll.total == .seconds(13))
        #expect(!AdminForwards.Timeout().isShort)
    }
}
