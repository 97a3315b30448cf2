// SPDX-License-Identifier: MIT
// What happens to a silent upstream while the request tries another one.

import PikoCore
import Testing

@testable import PikoProxy

@Suite struct HedgeTests {
    @Test func theSilentUpstreamComesBackOnceAndUnchanged() {
        var hedge = Hedge()
        var upstream = UpstreamLeg()
        upstream.earlyBytesOffset = 7
        hedge.park(&upstream)
        #expect(hedge.isActive && upstream.earlyBytesOffset == nil)

        #expect(hedge.take()?.earlyBytesOffset == 7)
        #expect(!hedge.isActive && hedge.take() == nil)
    }

    @Test(arguments: [200, 404, 500, 502, 503, 504]) func aGatewayErrorDoesNotCancelAnAttemptThatWasSent(status: Int) {
        Array("HTTP/1.1 \(status) X\r\n".utf8).withUnsafeBytes { bytes in
            #expect(Hedge.wins(with: bytes, whileOtherIs: .waiting) == (status < 502))
            #expect(Hedge.wins(with: bytes, whileOtherIs: .selecting))
        }
    }

    @Test func aReportEndsBeforeTheResponseThatFollowsIt() throws {
        func length(_ text: String) -> Int? { Array(text.utf8).withUnsafeBytes(Hedge.lengthOfReport) }

        var request = ProxyRequest()
        request.traits.hearsSilence = true
        request.isForwarded = true
        let head = Hedge.makeReport(for: &request)
        let report = try #require(head).text
        #expect(length(report + "HTTP/1.1 200 OK\r\n\r\n") == report.utf8.count)
        #expect(length(String(report.dropLast())) == nil)
        #expect(length("HTTP/1.1 102 Processing\r\n\r\n") == nil)
    }

    @Test func onlyANodeThatAsksForItIsToldOfTheSilence() {
        var request = ProxyRequest()
        request.traits.hearsSilence = true
        #expect(Hedge.makeReport(for: &request) == nil)

        request.isForwarded = true
        #expect(Hedge.makeReport(for: &request)?.text.hasPrefix("HTTP/1.1 102 Processing\r\nx-piko-silence: 1") == true)
    }
}
