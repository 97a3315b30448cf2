// SPDX-License-Identifier: MIT
// Which token counts as the successor of a caller's expiring token.

import PikoCore
import Testing

@testable import PikoDiagnostics

@Suite struct ExpiringCallerTokenTests {
    @Test("a token with the same name for other endpoints does not replace one that is still in use")
    func otherPermissions() {
        let earlier = WallTime(unixSeconds: 1_800_000_000)
        let now: WallTime = earlier + .hours(1)
        let token = ExpiringCallerToken(
            id: "token-a", name: "backend", isOfOperator: false, holder: "backend", ends: now + .days(3), used: now,
            permissions: "acme")

        #expect(!token.isReplaced(byTokenThatExpires: .distantFuture, permissions: "globex", firstUsed: earlier))
        #expect(token.isReplaced(byTokenThatExpires: .distantFuture, permissions: "acme", firstUsed: earlier))
        #expect(token.isReplaced(byTokenThatExpires: .distantFuture, permissions: "all", firstUsed: now))
    }
}
