// SPDX-License-Identifier: MIT
// A server's session ticket keys are replaced after half a day, even if its files have not changed. Real files, made by
// the openssl command; the test provides the time.

import Foundation
import PikoCore
import PikoEngine
import TestSupport
import Testing

@testable import PikoRuntime

@Suite struct TicketKeysTests {
    /// The path of a certificate and a key, without their endings.
    private func made() throws -> String {
        let path = NSTemporaryDirectory() + "ticket-keys-\(UUID().uuidString)"
        let keys = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout \(path).key -out \(path).pem"
        let openssl = try ChildProcess.run(["sh", "-c", "openssl req -x509 -days 2 -subj /CN=a \(keys) 2>/dev/null"])
        try #require(openssl.collect(waiting: true) == 0)
        return path
    }

    @Test("tickets: a server's keys are replaced after twelve hours, not earlier")
    func renewed() throws {
        let path = try made()
        defer { for end in [".pem", ".key"] { try? FileManager.default.removeItem(atPath: path + end) } }
        let identity = try TLSIdentity(
            section: "proxy.tls", files: .init(isServer: true, certificate: path + ".pem", key: path + ".key"))
        let first = identity.context
        let now = Deadline.now
        let life = TimeAmount.hours(12)
        #expect(identity.refresh(isForced: false, now: now + (life - .minutes(1))) == .unchanged)
        #expect(identity.context === first)
        #expect(identity.refresh(isForced: false, now: now + life + .milliseconds(1)) == .read)
        #expect(identity.context !== first)
        #expect(identity.refresh(isForced: false, now: now + life * 2) == .unchanged)
    }
}
