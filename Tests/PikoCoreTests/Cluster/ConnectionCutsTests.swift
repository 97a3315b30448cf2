// SPDX-License-Identifier: MIT
// Whether a cut connection means that its agent has ended.

import PikoCore
import TestSupport
import Testing

struct ConnectionCutsTests {
    private func name(_ number: Int) -> ListenerName { ListenerName(id: "1", endpoint: "db-\(number)") }

    @Test func cutsOfSeveralProcessesAtOneAddressAreThoseOfABalancer() {
        var cuts = ConnectionCuts()
        #expect(cuts.note(name(1), of: 1, at: "a", now: 0) == (true, [name(1)]))
        #expect(cuts.note(name(2), of: 2, at: "b", now: 100) == (true, [name(2)]))
        #expect(cuts.note(name(3), of: 3, at: "a", now: 500) == (false, [name(1), name(3)]))
        #expect(cuts.note(name(4), of: 3, at: "a", now: 900) == (false, [name(4)]))
        #expect(cuts.note(name(5), of: 5, at: "a", now: 2000) == (true, [name(5)]))
    }

    @Test func eachOfManyCutsIsReportedTwiceAtMost() {
        var cuts = ConnectionCuts()
        let reported = (0..<2000).map { cuts.note(name($0), of: UInt64($0 / 100), at: "a", now: 0).listeners.count }
        #expect(reported.reduce(0, +) == 2100)
    }
}
