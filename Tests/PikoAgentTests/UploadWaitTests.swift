// SPDX-License-Identifier: MIT
// The wait for a command's last bytes, in virtual time.

import PikoCore
import Testing

@testable import PikoAgent

@Suite struct UploadWaitTests {
    @Test func waitsWhileBytesMoveAndGivesUpAfterAStall() {
        var now = Deadline.distantPast
        var wait = UploadWait<Int>(timeout: .seconds(30), now: now)
        for step in 0..<1000 {
            now = now + .seconds(29)
            #expect(wait.polled(step / 2, isPending: true, now: now) == .poll(after: .milliseconds(20)))
        }
        #expect(wait.polled(499, isPending: true, now: now + .seconds(1)) == .giveUp)
    }

    @Test func aBufferThatIsEmptyForAMomentDoesNotEndTheWait() {
        var wait = UploadWait<Int>(timeout: .seconds(30), now: .distantPast)
        let actions = [1, 1, 2, 2, 2].map { wait.polled($0, isPending: false, now: .distantPast) }
        #expect(actions.firstIndex(of: .finish) == 4)
    }
}
