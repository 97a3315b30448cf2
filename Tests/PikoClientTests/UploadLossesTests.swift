// SPDX-License-Identifier: MIT
// Which failed connections make a forward's command fail.

import Testing

@testable import PikoClient

@Suite struct UploadLossesTests {
    @Test func anAttemptMayTimeOutAfterItsRetryHasOpened() {
        var losses = UploadLosses()
        let first = losses.accept()
        losses.record(.opened, of: losses.accept())
        losses.record(.notOpened, of: first)
        #expect(losses.count == 0)

        losses.record(.notOpened, of: losses.accept())
        #expect(losses.count == 1)
    }
}
