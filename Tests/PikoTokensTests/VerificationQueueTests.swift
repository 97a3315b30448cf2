// SPDX-License-Identifier: MIT
// The queue of tokens to verify: order, limit and withdrawal. Values only.

import Testing

@testable import PikoCore
@testable import PikoTokens

struct VerificationQueueTests {
    private func all(_ jobs: inout VerificationQueue<String>) -> [String] {
        var seen: [String] = []
        while let next = jobs.next() { seen.append(next.job + (next.isLast ? "!" : "")) }
        return seen
    }

    @Test(
        "jobs: each is answered once, in order, and a full queue has no room until one is closed"
    )
    func order() throws {
        var jobs = VerificationQueue<String>(maxInLine: 2, maxWaiting: 2)
        let added = jobs.add("a")
        let first = try #require(added)
        #expect(jobs.add("b") != nil && jobs.add("c") == nil)
        #expect(all(&jobs) == ["a", "b"])
        #expect(jobs.add("c") == nil, "who is being judged is in line still")
        #expect(jobs.close(first) == "a" && jobs.close(first) == nil)
        #expect(jobs.add("c") != nil && jobs.countInLine == 2)
        #expect(all(&jobs) == ["c"])
    }

    @Test("jobs: a withdrawn one gets no answer and makes room at once")
    func withdrawn() {
        var jobs = VerificationQueue<String>(maxInLine: 3, maxWaiting: 1)
        let numbers = ["a", "b", "c"].compactMap { jobs.add($0) }
        jobs.withdraw(numbers[1])
        #expect(jobs.countInLine == 2 && jobs.add("d") != nil)
        #expect(jobs.next()?.job == "a")
        jobs.withdraw(numbers[0])
        #expect(jobs.close(numbers[0]) == nil && !jobs.hold(numbers[0]) && !jobs.hasWaiting)
        #expect(all(&jobs) == ["c", "d"])
        for _ in 0..<10_000 { if let number = jobs.add("e") { jobs.withdraw(number) } }
        #expect(jobs.countInLine == 2 && all(&jobs) == [])
    }

    @Test("jobs: postponed ones are answered once more, in order, before newer ones")
    func waiting() {
        var jobs = VerificationQueue<String>(maxInLine: 3, maxWaiting: 2)
        let numbers = ["a", "b", "c"].compactMap { jobs.add($0) }
        #expect(all(&jobs) == ["a", "b", "c"])
        #expect(jobs.hold(numbers[1]) && jobs.hold(numbers[0]) && !jobs.hold(numbers[2]))
        #expect(jobs.hasWaiting && jobs.countInLine == 1 && jobs.close(numbers[2]) == "c")
        #expect(jobs.next() == nil && jobs.add("d") != nil)
        jobs.release()
        #expect(!jobs.hasWaiting && all(&jobs) == ["a!", "b!", "d"])
        jobs.putBack(numbers[0])
        #expect(all(&jobs) == ["a"])
    }

    @Test("jobs: one that is withdrawn while postponed makes room for another")
    func withdrawnWaiting() {
        var jobs = VerificationQueue<String>(maxInLine: 2, maxWaiting: 1)
        let numbers = ["a", "b"].compactMap { jobs.add($0) }
        #expect(all(&jobs) == ["a", "b"])
        #expect(jobs.hold(numbers[0]) && !jobs.hold(numbers[1]))
        jobs.withdraw(numbers[0])
        let isHeld = jobs.hold(numbers[1])
        #expect(isHeld)
        jobs.release()
        #expect(all(&jobs) == ["b!"])
    }
}
