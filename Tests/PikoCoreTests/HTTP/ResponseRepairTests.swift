// SPDX-License-Identifier: MIT
// Malformed response heads that browsers accept: which ones Piko repairs, and which it rejects.

import Testing

@testable import PikoCore
@testable import TestSupport

@Suite struct ResponseRepairTests {
    private func repair(_ text: String, _ method: KnownMethod = .get) -> ResponseRepair.Outcome {
        var request = RequestTraits()
        request.method = method
        return Array(text.utf8).withUnsafeBytes { ResponseRepair.repair($0, answering: request) }
    }

    @Test("a malformed response head that can be repaired is accepted by the strict parser afterwards")
    func repaired() {
        let rows: [(String, String)] = [
            ("HTTP/1.1 200 OK\nContent-Length: 5\n\n", "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n"),
            ("\r\nHTTP/1.1 200 OK\r\nA: b\r\n\r\n", "HTTP/1.1 200 OK\r\nA: b\r\n\r\n"),
            ("HTTP/1.1  200\r\n\r\n", "HTTP/1.1 200 \r\n\r\n"), ("ICY 200 OK\r\n\r\n", "HTTP/1.0 200 OK\r\n\r\n"),
            (
                "HTTP/1.1 200 OK\r\nContent-Length: 5\r\nContent-Length: 5\r\n\r\n",
                "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n"
            ),
            (
                "HTTP/1.0 200 OK\r\nContent-Length: 9\r\nTransfer-Encoding: Chunked\r\n\r\n",
                "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
            ),
            ("HTTP/1.1 200 OK\r\nA : b\r\nno colon\r\nB C: d\r\n\r\n", "HTTP/1.1 200 OK\r\nA: b\r\n\r\n"),
            ("HTTP/1.1 200 OK\r\nA: b\r\n\tc\r\n\r\n", "HTTP/1.1 200 OK\r\nA: b c\r\n\r\n"),
            ("HTTP/2 200\r\n\r\n", "HTTP/1.1 200 \r\n\r\n"), ("HTTP 404 No\r\n\r\n", "HTTP/1.0 404 No\r\n\r\n"),
            ("HTTP/1.1 OK\r\n\r\n", "HTTP/1.1 200 OK\r\n\r\n"), ("HTTP/1.1\r\n\r\n", "HTTP/1.1 200 \r\n\r\n"),
            (
                "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n\r\n",
                "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
            ),
            ("HTTP/1.1 200 OK\r\nTransfer-Encoding: binary\r\n\r\n", "HTTP/1.1 200 OK\r\n\r\n"),
            ("HTTP/1.1 200 OK\r\nContent-Length: 5 bytes\r\n\r\n", "HTTP/1.1 200 OK\r\n\r\n"),
            ("HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n", "HTTP/1.1 200 OK\r\n\r\n"),
            ("HTTP/1.1 204 No\r\nTransfer-Encoding: chunked\r\n\r\n", "HTTP/1.1 204 No\r\n\r\n"),
        ]
        for (odd, clean) in rows {
            #expect(repair(odd) == .repaired(Array(clean.utf8), consumed: odd.utf8.count), "\(odd)")
            #expect(parseResponse(clean).fault == nil, "\(clean)")
            for end in 0..<odd.utf8.count {
                #expect(repair(String(odd.utf8.prefix(end))!) == .incomplete, "\(odd) \(end)")
            }
        }
    }

    @Test("a response head that clients read differently is rejected")
    func refused() {
        let framings = [
            "Content-Length: 5\r\nContent-Length: 6", "Content-Length: 5, 6", "Content-Length:\r\nContent-Length: 5",
            "Transfer-Encoding: chunked, gzip", "Transfer-Encoding: deflate", "A: \0",
        ]
        for framing in framings {
            #expect(repair("HTTP/1.1 200 OK\r\n\(framing)\r\n\r\n") == .refused, "\(framing)")
        }
        let others = ["SSH-2.0-x", "HTTPS/1.1 200 OK", "HTTP/1.1 20 OK", "HTTP/1.1 2000 OK", "HTTP/x 200 OK", "200 OK"]
        for status in others {
            #expect(repair("\(status)\r\n\r\n") == .refused, "\(status)")
        }
    }
}
