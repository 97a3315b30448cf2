// SPDX-License-Identifier: MIT
// Response heads: their meaning for a given request, which are rejected with a 502, what reaches the client, and a
// node's own responses.

import Testing

@testable import PikoCore
@testable import TestSupport

@Suite struct HTTPResponseTests {
    private func asked(_ method: KnownMethod = .get, upgrade: Bool = false) -> RequestTraits {
        var request = RequestTraits()
        request.method = method
        request.isUpgrade = upgrade
        return request
    }

    @Test("response: the end of the body depends on status, request and headers")
    func framing() {
        let rows: [(String, KnownMethod, BodyFraming)] = [
            ("200 OK\r\n", .get, .untilClose), ("200 OK\r\nContent-Length: 5\r\n", .get, .length(5)),
            ("200 OK\r\nContent-Length: 0\r\n", .get, .empty),
            ("200 OK\r\nTransfer-Encoding: chunked\r\n", .get, .chunked),
            ("200 OK\r\nContent-Length: 5\r\n", .head, .empty),
            ("200 OK\r\nTransfer-Encoding: chunked\r\n", .head, .empty), ("200 OK\r\n", .head, .empty),
            ("204 No Content\r\n", .get, .empty),
            ("204 No Content\r\nContent-Length: 0\r\n", .get, .empty),
            ("304 Not Modified\r\nContent-Length: 5\r\n", .get, .empty),
            ("304 Not Modified\r\n", .get, .empty), ("100 Continue\r\n", .post, .empty),
            ("103 Early Hints\r\nLink: x\r\n", .get, .empty),
            ("404 No\r\nContent-Length: 3\r\n", .connect, .length(3)), ("200 OK\r\n", .connect, .empty),
            ("999 x\r\n", .get, .untilClose),
        ]
        for (lines, method, expected) in rows {
            let (head, fault) = parseResponse("HTTP/1.1 \(lines)\r\n", answering: asked(method))
            #expect(fault == nil && head.traits.framing == expected, "\(lines) to \(method)")
        }
    }

    @Test("response: the service's connection is reused only if the response is unambiguous")
    func keepAlive() {
        let rows: [(String, Bool)] = [
            ("HTTP/1.1 200 OK\r\nContent-Length: 1\r\n", true),
            ("HTTP/1.1 200 OK\r\nContent-Length: 1\r\nConnection: close\r\n", false),
            ("HTTP/1.1 200 OK\r\n", false), ("HTTP/1.0 200 OK\r\nContent-Length: 1\r\n", false),
            ("HTTP/1.1 304 x\r\n", true),
            ("HTTP/1.0 200 OK\r\nContent-Length: 1\r\nConnection: keep-alive\r\n", true),
            ("HTTP/1.0 200 OK\r\nConnection: keep-alive\r\n", false),
        ]
        for (head, expected) in rows {
            #expect(parseResponse(head + "\r\n").head.traits.keepAlive == expected, "\(head)")
        }
        var upgrade = asked(.post, upgrade: true)
        #expect(parseResponse(rows[0].0 + "\r\n", answering: upgrade).head.traits.keepAlive)
        upgrade.framing = .length(3)
        #expect(!parseResponse(rows[0].0 + "\r\n", answering: upgrade).head.traits.keepAlive)
    }

    @Test("response: x-piko-refused marks a 502 or 503 as a refusal, and clients never see it")
    func refusals() {
        let rows: [(String, Bool)] = [
            ("502 x\r\nx-piko-refused: 1\r\n", true), ("503 x\r\nX-Piko-Refused: 1\r\n", true), ("502 x\r\n", false),
            ("500 x\r\nx-piko-refused: 1\r\n", false), ("502 x\r\nx-piko-refused: 0\r\n", false),
        ]
        for (lines, expected) in rows {
            let head = parseResponse("HTTP/1.1 \(lines)A: b\r\n\r\n").head
            #expect(head.traits.isRefused == expected, "\(lines)")
            let writer = HeadWriter()
            head.write(ResponseRewrite(), to: writer)
            #expect(!writer.text.lowercased().contains("refused") && writer.text.hasSuffix("A: b\r\n\r\n"))
        }
        let writer = HeadWriter()
        Self.response(502, "t") {
            $0.connection = .implied
            $0.isRefusal = true
        }.append(to: writer)
        #expect(writer.text.contains("\r\nx-piko-refused: 1\r\n"))
    }

    @Test("response: x-piko-loops is only sent to forwarding nodes, and a service's own is removed")
    func loops() {
        let head = parseResponse("HTTP/1.1 200 OK\r\nx-piko-loops: 7\r\nA: b\r\n\r\n").head
        for (loops, line) in [([Int](), ""), ([0, 2], "x-piko-loops: 0, 2\r\n")] {
            let writer = HeadWriter()
            var rewrite = ResponseRewrite()
            rewrite.loops = loops
            head.write(rewrite, to: writer)
            #expect(writer.text == "HTTP/1.1 200 OK\r\nA: b\r\n\(line)\r\n")
        }
        let writer = HeadWriter()
        Self.response(502, "t") {
            $0.connection = .implied
            $0.isRefusal = true
            $0.loops = [1]
        }.append(to: writer)
        #expect(writer.text.contains("\r\nx-piko-loops: 1\r\n"))
    }

    @Test("response: interim heads and upgrades are distinguished")
    func kinds() {
        let interim = parseResponse("HTTP/1.1 103 Early Hints\r\n\r\n").head.traits
        #expect(interim.isInterim && !interim.isUpgrade)
        let (head, fault) = parseResponse(
            "HTTP/1.1 101 Switching Protocols\r\nUpgrade: x\r\n\r\n", answering: asked(upgrade: true))
        #expect(fault == nil && head.traits.isUpgrade && !head.traits.isInterim && !head.traits.keepAlive)
        #expect(parseResponse("HTTP/1.1 200 OK\r\n\r\n", answering: asked(.connect)).head.traits.isUpgrade)
    }

    static let refused: [RefusedRow] = [
        .init("HTTP/1.1 101 x\r\nUpgrade: a\r\n", .unexpectedUpgrade),
        .init("HTTP/1.1 204 x\r\nContent-Length: 5\r\n", .bodyNotAllowed),
        .init("HTTP/1.1 204 x\r\nTransfer-Encoding: chunked\r\n", .bodyNotAllowed),
        .init("HTTP/1.1 100 x\r\nContent-Length: 5\r\n", .bodyNotAllowed),
        .init("HTTP/1.0 200 x\r\nTransfer-Encoding: chunked\r\n", .transferEncodingInHTTP10),
        .init("HTTP/1.1 200 x\r\nContent-Length: 5\r\nContent-Length: 5\r\n", .repeatedLength),
        .init("HTTP/1.1 200 x\r\nContent-Length: 5, 5\r\n", .badLength),
        .init("HTTP/1.1 200 x\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n", .lengthWithChunked),
        .init("HTTP/1.1 304 x\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n", .lengthWithChunked),
        .init("HTTP/1.1 200 x\r\nTransfer-Encoding: gzip\r\n", .unsupportedTransferCoding),
        .init("HTTP/1.1 200 x\r\nX : 1\r\n", .badFieldName),
        .init("HTTP/1.1 200 x\r\nX: 1\r\n 2\r\n", .foldedLine),
        .init("HTTP/1.1 200 x\r\nX: \u{01}\r\n", .badFieldValue),
        .init("HTTP/1.1 200 x\nX: 1\r\n", .badLineEnd),
        .init("HTTP/1.1 200 x\ry\r\n", .badLineEnd),
        .init("HTTP/1.1 200 \u{01}\r\n", .badReason),
        .init("HTTP/1.1  200 x\r\n", .badStatus),
        .init("HTTP/1.1 20 x\r\n", .badStatus),
        .init("HTTP/1.1 2000 x\r\n", .badStatus),
        .init("HTTP/1.1 099 x\r\n", .badStatus),
        .init("HTTP/1.1 +20 x\r\n", .badStatus),
        .init("HTTP/1.1 200\tx\r\n", .badStatus),
        .init("HTTP/1.1\r\n", .badVersion),
        .init("HTTP/1.2 200 x\r\n", .unsupportedVersion),
        .init("HTTP/2.0 200 x\r\n", .unsupportedVersion),
        .init("ICY 200 OK\r\n", .badVersion),
        .init("http/1.1 200 OK\r\n", .badVersion),
        .init(" HTTP/1.1 200 OK\r\n", .badVersion),
        .init("\r\nHTTP/1.1 200 OK\r\n", .badVersion),
    ]

    @Test("response: malformed response heads are rejected like request heads", arguments: refused)
    func refusedResponse(_ row: RefusedRow) {
        #expect(parseResponse(row.head + "\r\n").fault == row.fault)
    }

    @Test("response: limits apply, and headers of requests have no meaning")
    func boundsAndOthers() {
        let head = "HTTP/1.1 200 OK\r\nHost: a\r\nHost: b\r\nExpect: x\r\nContent-Length: 0\r\n\r\n"
        #expect(parseResponse(head).fault == nil)
        #expect(parseResponse(head, limits: HeadLimits(fields: 3)).fault == .tooManyFields)
        #expect(parseResponse(head, limits: HeadLimits(bytes: 20)).fault == .headTooLarge)
    }

    @Test("response: a truncated head is rejected at every length")
    func cutAnywhere() {
        let head = "HTTP/1.1 200 Fine words\r\nContent-Length: 12\r\nConnection: x\r\nX: 1\r\n\r\n"
        for count in 0..<head.utf8.count {
            #expect(parseResponse(String(decoding: Array(head.utf8)[..<count], as: UTF8.self)).fault != nil)
        }
        #expect(parseResponse(head).fault == nil)
    }

    @Test("response rewrite: lines are unchanged, and hop-by-hop headers are removed")
    func rewrite() {
        let sent =
            "HTTP/1.1 299 caf\u{e9}  ole\r\nSet-Cookie: a\r\nset-cookie:  b \r\nX-Gone: 1\r\n"
                + "Connection: keep-alive, x-gone, set-cookie\r\n"
            + "Keep-Alive: 5\r\nUpgrade: h2\r\nTransfer-Encoding: chunked\r\nTrailer: T\r\n\r\n"
        #expect(
            rewritten(response: sent) == "HTTP/1.1 299 caf\u{e9}  ole\r\nSet-Cookie: a\r\nset-cookie:  b \r\n"
                + "Transfer-Encoding: chunked\r\nTrailer: T\r\n\r\n")
        #expect(
            rewritten(response: sent) { ($0.connection, $0.removesChunks) = (.close, true) }
                == "HTTP/1.1 299 caf\u{e9}  ole\r\nSet-Cookie: a\r\nset-cookie:  b \r\nConnection: close\r\n\r\n")
    }

    @Test("response rewrite: the version is always HTTP/1.1, and the status line has both spaces")
    func statusLine() {
        for line in ["HTTP/1.0 200 ", "HTTP/1.1 200", "HTTP/1.1 200 "] {
            #expect(
                rewritten(response: line + "\r\nContent-Length: 0\r\n\r\n") { $0.connection = .keepAlive }
                    == "HTTP/1.1 200 \r\nContent-Length: 0\r\nConnection: keep-alive\r\n\r\n")
        }
    }

    @Test("response rewrite: an upgrade is kept with 101 and 426")
    func upgrade() {
        let sent = "Connection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: x\r\n\r\n"
        let kept = "Upgrade: websocket\r\nSec-WebSocket-Accept: x\r\nConnection: Upgrade"
        #expect(
            rewritten(response: "HTTP/1.1 101 S\r\n" + sent, answering: asked(upgrade: true)) == "HTTP/1.1 101 S\r\n"
                + kept
                + "\r\n\r\n")
        #expect(
            rewritten(response: "HTTP/1.1 426 U\r\n" + sent) { $0.connection = .close } == "HTTP/1.1 426 U\r\n" + kept
                + ", close\r\n\r\n")
    }

    private static func response(
        _ status: UInt16, _ text: StaticString, _ edit: (inout LocalResponse) -> Void
    ) -> LocalResponse {
        var response = LocalResponse(status, text)
        edit(&response)
        return response
    }

    @Test("an error names its cause and the request's id")
    func cause() {
        let writer = HeadWriter()
        let response = Self.response(502, "upstream unreachable") {
            $0.cause = ProxyError.Cause.refused.text
            $0.requestID = "r1"
            $0.tellsCause = true
        }
        response.append(to: writer)
        #expect(writer.text.contains("x-piko-cause: the service refused the connection\r\n"))
        #expect(
            writer.text.hasSuffix(
                "{\"error\":\"upstream unreachable\","
                    + "\"cause\":\"the service refused the connection\",\"request_id\":\"r1\"}\n"
            ))
    }

    @Test("a browser gets a page; unknown placeholders stay")
    func page() {
        let writer = HeadWriter()
        let response = Self.response(502, "t") {
            $0.page = ErrorPage(template: "{{status}} {{reason}}: {{message}} {{request_id}} {{x}} {a} {{")
            $0.notice = ErrorNotice("a<b \u{600}<c \"\u{301}", "Wait.")
            $0.requestID = "r1"
        }
        let length = response.append(to: writer)
        let body = "502 Bad Gateway: a&lt;b \u{600}&lt;c &quot;\u{301}. Wait. r1 {{x}} {a} {{"
        #expect(length == body.utf8.count && writer.text.hasSuffix("\r\n\r\n" + body))
        #expect(writer.text.contains("\r\ncontent-type: text/html; charset=utf-8\r\n"))
    }

    @Test("error responses are JSON with the right length")
    func errors() {
        let writer = HeadWriter()
        Self.response(502, "no available upstreams") { $0.connection = .implied }.append(to: writer)
        #expect(
            writer.text
                == "HTTP/1.1 502 Bad Gateway\r\ncontent-type: application/json\r\nx-content-type-options: nosniff\r\n"
                + "content-length: 35\r\n\r\n{\"error\":\"no available upstreams\"}\n")
        writer.clear()
        LocalResponse(400, "malformed host header").append(to: writer)
        #expect(
            writer.text
                == "HTTP/1.1 400 Bad Request\r\ncontent-type: application/json\r\nx-content-type-options: nosniff\r\n"
                + "content-length: 34\r\nConnection: close\r\n\r\n{\"error\":\"malformed host header\"}\n")
        writer.release()
        Self.response(504, "t") {
            $0.connection = .implied
            $0.omitsBody = true
        }.append(to: writer)
        #expect(writer.text.hasSuffix("content-length: 14\r\n\r\n"))
        writer.clear()
        LocalResponse(426, "t").append(to: writer)
        #expect(writer.text.contains("\r\nupgrade: websocket\r\nConnection: Upgrade, close\r\n"))
    }

    @Test("error responses can be read by the pages of one origin or of all, and allow nothing else")
    func crossOrigin() {
        let rows = [
            ("", ""), ("*", "access-control-allow-origin: *\r\n"),
            (
                "https://a.b",
                "access-control-allow-origin: https://a.b\r\naccess-control-allow-credentials: true\r\nvary: origin\r\n"
            ),
        ]
        for (origin, lines) in rows {
            let writer = HeadWriter()
            Self.response(502, "t") { $0.allowedOrigin = origin }.append(to: writer)
            #expect(writer.text.contains("\r\ncontent-length: 14\r\n\(lines)Connection: close\r\n\r\n"))
        }
    }

    @Test("head writer: its buffer grows as needed and shrinks on release")
    func writer() {
        let writer = HeadWriter()
        for number in [0, 7, 10, 99, 12345, UInt64.max] {
            writer.clear()
            writer.append(number: number)
            #expect(writer.text == "\(number)")
        }
        writer.clear()
        for _ in 0..<1000 { writer.field("name", "value") }
        #expect(writer.count == 13_000 && writer.text.hasSuffix("value\r\nname: value\r\n"))
        writer.release()
        #expect(writer.count == 0)
    }
}
