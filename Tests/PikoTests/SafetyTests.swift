// SPDX-License-Identifier: MIT
// The SDK sends a token to another machine only with TLS.

import Logging
import Testing

@testable import Piko

@Suite struct SafetyTests {
    private let quiet = Logger(label: "test") { _ in SwiftLogNoOpLogHandler() }

    /// Only prepares the dial, so nothing is sent to the address.
    private func refusal(token: PikoToken?, insecure: Bool = false) -> String? {
        var options = PikoOptions()
        options.insecure = insecure
        let url = (parameter: "url", text: "http://192.0.2.1:8000")
        do {
            _ = try ServerAccess(upstream: url, proxy: url, token, options, quiet).dial()
            return nil
        } catch {
            return error.description
        }
    }

    @Test func aTokenForAnotherMachineNeedsTLSOrInsecure() {
        #expect(refusal(token: .text("token"))?.hasSuffix("To allow it: PikoOptions.insecure") == true)
        #expect(refusal(token: .text("token"), insecure: true) == nil)
        #expect(refusal(token: nil) == nil)
    }
}
