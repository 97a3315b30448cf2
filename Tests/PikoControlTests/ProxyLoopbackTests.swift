// SPDX-License-Identifier: MIT
// The HTTP proxy over real sockets on loopback: the test plays the client and the service, without a tunnel. The
// decisions are tested without sockets in ProxyExchangeTests.

import PikoCore
import PikoEngine
import Testing

@testable import PikoControl
@testable import PikoProxy
@testable import TestSupport

#if canImport(Darwin)
    import Darwin
#else
    import Glibc
#endif

@Suite(.serialized, .blocking) struct ProxyLoopbackTests {
    static let head = "GET /x HTTP/1.1\r\nHost: my.example\r\n\r\n"
    static let answer = "HTTP/1.1 200 OK\r\nDate: now\r\nContent-Length: 5\r\n\r\nhello"

    @Test("keep-alive: two requests reuse the client's and the service's connection")
    func keepAlive() throws {
        try Stage.run { stage in
            let client = try stage.connect()
            try client.send(Self.head)
            let service = try stage.service.accept()
            for _ in 0..<2 {
                let head = try service.read(until: "\r\n\r\n")
                #expect(head.hasPrefix("GET /x HTTP/1.1\r\nHost: my.example\r\n"))
                #expect(head.contains("X-Forwarded-For: 127.0.0.1\r\n"))
                try service.send(Self.answer)
                #expect(try client.read(Self.answer.utf8.count) == Self.answer)
                try client.send(Self.head)
            }
        }
    }

    @Test("pipelining: the second request is buffered, and responses come in order")
    func pipelining() throws {
        try Stage.run { stage in
            let client = try stage.connect()
            try client.send(Self.head + "GET /y HTTP/1.1\r\nHost: other.example\r\n\r\n")
            let service = try stage.service.accept()
            #expect(try service.read(until: "\r\n\r\n").hasPrefix("GET /x"))
            try service.send(Self.answer)
            #expect(try service.read(until: "\r\n\r\n").hasPrefix("GET /y"))
            try service.send(Self.answer)
            #expect(try client.read(2 * Self.answer.utf8.count) == Self.answer + Self.answer)
        }
    }

    @Test("pipelining before a half close: an error response in the middle does not cut off later responses")
    func pipeliningBeforeEnd() throws {
        for middle in [
            "GET /_piko/x HTTP/1.1\r\nHost: my.example\r\n\r\n", "GET /x HTTP/1.1\r\nHost: localhost\r\n\r\n",
        ] {
            for cut in ["", "GET /z HT"] {
                try Stage.run { stage in
                    let requests = Self.head + middle + "GET /y HTTP/1.1\r\nHost: my.example\r\n\r\n" + cut
                    let client = try stage.connect(sending: requests, halfClosing: true)
                    let service = try stage.service.accept()
                    #expect(try service.read(until: "\r\n\r\n").hasPrefix("GET /x"))
                    try service.send(Self.answer)
                    #expect(try service.read(until: "\r\n\r\n").hasPrefix("GET /y"))
                    try service.send(Self.answer)
                    let all = try client.readToEnd()
                    #expect(all.hasPrefix(Self.answer + "HTTP/1.1 40") && all.hasSuffix("}\n" + Self.answer))
                }
            }
        }
    }

    @Test("chunks and trailers are passed on unchanged in both directions")
    func chunked() throws {
        let body = "5;a=b\r\nhello\r\n6\r\n world\r\n0\r\nX-Sum: 1\r\n\r\n"
        try Stage.run { stage in
            let client = try stage.connect()
            try client.send("POST /x HTTP/1.1\r\nHost: my.example\r\nTransfer-Encoding: chunked\r\n\r\n" + body)
            let service = try stage.service.accept()
            _ = try service.read(until: "\r\n\r\n")
            #expect(try service.read(body.utf8.count) == body)
            try service.send("HTTP/1.1 200 OK\r\nDate: now\r\nTransfer-Encoding: chunked\r\n\r\n" + body)
            _ = try client.read(until: "\r\n\r\n")
            #expect(try client.read(body.utf8.count) == body)
            try client.send(Self.head)
            _ = try service.read(until: "\r\n\r\n")
        }
    }

    @Test("a body that arrives in two pieces is passed on without waiting for the rest")
    func heldBody() throws {
        try Stage.run { stage in
            let client = try stage.connect()
            try client.send("POST /x HTTP/1.1\r\nHost: my.example\r\nContent-Length: 10\r\n\r\nhello")
            let service = try stage.service.accept()
            _ = try service.read(until: "\r\n\r\nhello")
            try client.send("world" + Self.head)
            #expect(try service.read(5) == "world")
            try service.send(Self.answer)
            #expect(try client.read(Self.answer.utf8.count) == Self.answer)
            #expect(try service.read(until: "\r\n\r\n").hasPrefix("GET"))
        }
    }

    @Test("large bodies arrive whole, with a length or until the connection closes")
    func large() throws {
        let body = String(repeating: "0123456789abcdef", count: 65536)
        try Stage.run { stage in
            for head in ["Content-Length: \(body.utf8.count)\r\n", ""] {
                let client = try stage.connect()
                try client.send("PUT /x HTTP/1.1\r\nHost: my.example\r\nContent-Length: \(body.utf8.count)\r\n\r\n")
                let service = try stage.acceptFresh()
                _ = try service.read(until: "\r\n\r\n")
                try client.send(body)
                #expect(try service.read(body.utf8.count) == body)
                try service.send("HTTP/1.1 200 OK\r\nDate: now\r\n\(head)\r\n" + body)
                if head.isEmpty { service.shut() }
                let answered = try client.read(until: "\r\n\r\n")
                #expect(answered.contains("close") == head.isEmpty)
                if head.isEmpty {
                    // Sizes and data alternate.
                    let lines = try client.readToEnd().split(whereSeparator: \.isNewline)
                    #expect(answered.contains("chunked") && lines.last == "0")
                    #expect(stride(from: 1, to: lines.count, by: 2).map { lines[$0] }.joined() == body)
                } else {
                    #expect(try client.read(body.utf8.count) == body)
                }
            }
        }
    }

    @Test("early response: the client gets it while it still sends the body, and may finish the upload")
    func earlyResponse() throws {
        try Stage.run { stage in
            let client = try stage.connect()
            try client.send("POST /x HTTP/1.1\r\nHost: my.example\r\nContent-Length: 100000\r\n\r\nbegin")
            let service = try stage.service.accept()
            _ = try service.read(until: "\r\n\r\nbegin")
            try service.send(Self.answer)
            #expect(try client.read(Self.answer.utf8.count) == Self.answer)
            try client.send(String(repeating: "x", count: 99995) + Self.head)
            _ = try service.read(99995)
            #expect(try service.read(until: "\r\n\r\n").hasPrefix("GET"))
        }
    }

    @Test("early response: the client can read why a service refused the body")
    func earlyRefusal() throws {
        try Stage.run { stage in
            let client = try stage.connect()
            try client.send("POST /x HTTP/1.1\r\nHost: my.example\r\nContent-Length: 10000000\r\n\r\n")
            let service = try stage.service.accept()
            _ = try service.read(until: "\r\n\r\n")
            try client.send(String(repeating: "x", count: 10000))
            try service.send("HTTP/1.1 413 Too Large\r\nContent-Length: 2\r\nConnection: close\r\n\r\nno")
            #expect(try client.readToEnd().hasPrefix("HTTP/1.1 413 Too Large\r\n"))
        }
    }

    @Test("the service's connection is aborted when the client disconnects")
    func clientLeaves() throws {
        try Stage.run { stage in
            var client: TestSocket? = try stage.connect()
            try client?.send(Self.head)
            let service = try stage.service.accept()
            _ = try service.read(until: "\r\n\r\n")
            usleep(150_000)  // an earlier end would count as a half-close
            client = nil
            #expect(service.endsByReset())
        }
    }

    @Test("the client's connection is reset if the response is cut short")
    func truncated() throws {
        try Stage.run { stage in
            for head in ["Content-Length: 10", "Transfer-Encoding: chunked"] {
                let client = try stage.connect()
                try client.send(Self.head)
                let service = try stage.service.accept()
                _ = try service.read(until: "\r\n\r\n")
                try service.send("HTTP/1.1 200 OK\r\nDate: now\r\n\(head)\r\n\r\n5\r\nab")
                _ = try client.read(until: "ab")
                service.shut()
                #expect(client.endsByReset())
            }
        }
    }

    @Test("a malformed chunk size gets a 400 and resets the service's connection")
    func badChunk() throws {
        try Stage.run { stage in
            let client = try stage.connect()
            try client.send("POST /x HTTP/1.1\r\nHost: my.example\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n")
            let service = try stage.service.accept()
            _ = try service.read(until: "ab\r\n")
            try client.send("+1\r\n")
            #expect(try client.readToEnd().hasPrefix("HTTP/1.1 400 "))
            #expect(service.endsByReset())
        }
    }

    @Test("truncated and malformed bodies are counted by side and kind, whatever the status")
    func brokenBodies() throws {
        let kinds: [ProxyFault] = [.requestMalformed, .requestTruncated, .responseMalformed, .responseTruncated]
        try Stage.run { stage in
            func exchange(_ request: String, _ answer: String) throws -> (TestSocket, TestSocket) {
                let client = try stage.connect()
                try client.send(request)
                let service = try stage.service.accept()
                _ = try service.read(until: "\r\n\r\n")
                try service.send("HTTP/1.1 200 OK\r\nDate: now\r\n\(answer)")
                _ = try client.read(until: "\r\n\r\n")
                return (client, service)
            }
            let upload = "POST /x HTTP/1.1\r\nHost: my.example\r\nTransfer-Encoding: chunked\r\n\r\n"
            let steps: [(ProxyFault, String, String, (TestSocket, TestSocket) throws -> Void)] = [
                (.requestMalformed, upload, "Content-Length: 9\r\n\r\n", { client, _ in try client.send("+1\r\n") }),
                (.requestTruncated, upload, "Content-Length: 9\r\n\r\n", { client, _ in client.shut() }),
                (
                    .responseMalformed, Self.head, "Transfer-Encoding: chunked\r\n\r\n",
                    { _, service in try service.send("+1\r\n") }
                ),
                (.responseTruncated, Self.head, "Content-Length: 9\r\n\r\n", { _, service in service.shut() }),
            ]
            for (fault, request, answer, breakIt) in steps {
                let before = kinds.map(stage.faults)
                let (client, service) = try exchange(request, answer)
                try breakIt(client, service)
                #expect(client.endsByReset())
                #expect(kinds.map(stage.faults) == zip(kinds, before).map { $0 == fault ? $1 + 1 : $1 }, "\(fault)")
            }
            #expect(stage.requests["200 POST"] == 2 && stage.requests["200 GET"] == 2)
        }
    }

    @Test("a client that disconnects during the response does not count as a broken body")
    func leavesAnswered() throws {
        try Stage.run { stage in
            var client: TestSocket? = try stage.connect()
            try client?.send(Self.head)
            let service = try stage.service.accept()
            _ = try service.read(until: "\r\n\r\n")
            try service.send("HTTP/1.1 200 OK\r\nDate: now\r\nContent-Length: 9\r\n\r\nabc")
            _ = try client?.read(until: "abc")
            usleep(150_000)  // a client that ends its side at once half-closes and waits
            client = nil
            #expect(service.endsByReset())
            #expect(ProxyFault.allCases.allSatisfy { stage.faults($0) == 0 })
        }
    }

    @Test("a client that sends nothing before the timeout is counted as silent; one with a partial request is not")
    func silence() throws {
        try Stage.run(headTimeout: 1000) { stage in
            let silent = try stage.connect()
            #expect(try silent.readToEnd() == "")
            #expect(stage.faults(.silent) == 1)
            let late = try stage.connect(sending: "GET ")
            #expect(try late.readToEnd().hasPrefix("HTTP/1.1 408 "))
            #expect(stage.faults(.silent) == 1 && stage.requests["408 OTHER"] == 1)
        }
    }

    @Test("HTTP/1.0: the response has no chunks and no interim heads, and the connection closes")
    func oldClient() throws {
        try Stage.run { stage in
            let client = try stage.connect()
            try client.send("GET /x HTTP/1.0\r\nHost: my.example\r\n\r\n")
            let service = try stage.service.accept()
            _ = try service.read(until: "\r\n\r\n")
            try service.send("HTTP/1.1 103 Early Hints\r\n\r\n")
            try service.send(
                "HTTP/1.1 200 OK\r\nDate: now\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n")
            let all = try client.readToEnd()
            #expect(all.hasPrefix("HTTP/1.1 200 OK\r\n") && all.hasSuffix("\r\n\r\nhello"))
            #expect(!all.contains("chunked"))
        }
    }

    @Test("100-continue is passed on, followed by the body")
    func expectContinue() throws {
        try Stage.run { stage in
            let client = try stage.connect()
            try client.send("POST /x HTTP/1.1\r\nHost: my.example\r\nExpect: 100-continue\r\nContent-Length: 5\r\n\r\n")
            let service = try stage.service.accept()
            #expect(try service.read(until: "\r\n\r\n").contains("Expect: 100-continue\r\n"))
            try service.send("HTTP/1.1 100 Continue\r\n\r\n")
            #expect(try client.read(until: "\r\n\r\n") == "HTTP/1.1 100 Continue\r\n\r\n")
            try client.send("hello")
            #expect(try service.read(5) == "hello")
            try service.send(Self.answer)
            #expect(try client.read(Self.answer.utf8.count) == Self.answer)
        }
    }

    @Test("upgrade: raw bytes flow both ways, with a half close in each direction")
    func upgrade() throws {
        try Stage.run { stage in
            let client = try stage.connect()
            try client.send("GET /x HTTP/1.1\r\nHost: my.example\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\nfirst")
            let service = try stage.service.accept()
            #expect(try service.read(until: "\r\n\r\n").contains("Upgrade: echo\r\n"))
            try service.send("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\nhi")
            _ = try client.read(until: "\r\n\r\nhi")
            #expect(try service.read(5) == "first")
            client.shut()
            #expect(try service.readToEnd() == "")
            try service.send("last")
            service.shut()
            #expect(try client.readToEnd() == "last")
        }
    }

    @Test("a pooled connection that the service closed is replaced without the client noticing")
    func stale() throws {
        try Stage.run { stage in
            let client = try stage.connect()
            try client.send(Self.head)
            var service: TestSocket? = try stage.service.accept()
            _ = try service?.read(until: "\r\n\r\n")
            try service?.send(Self.answer)
            _ = try client.read(Self.answer.utf8.count)
            service = nil
            try client.send(Self.head)
            service = try stage.service.accept()
            _ = try service?.read(until: "\r\n\r\n")
            try service?.send(Self.answer)
            #expect(try client.read(Self.answer.utf8.count) == Self.answer)
        }
    }

    @Test("a pooled connection is closed if the service sends a response without a request")
    func unsolicited() throws {
        try Stage.run { stage in
            let client = try stage.connect()
            try client.send(Self.head)
            let service = try stage.service.accept()
            _ = try service.read(until: "\r\n\r\n")
            try service.send(Self.answer + "HTTP/1.1 200 OK\r\nDate: now\r\nContent-Length: 4\r\n\r\nevil")
            _ = try client.read(Self.answer.utf8.count)
            try client.send(Self.head)
            let second = try stage.service.accept()
            _ = try second.read(until: "\r\n\r\n")
            try second.send(Self.answer)
            #expect(try client.read(Self.answer.utf8.count) == Self.answer)
        }
    }

    @Test("a malformed response gives a 502, and the client's connection stays open")
    func badResponse() throws {
        try Stage.run { stage in
            for bad in ["nonsense\r\n\r\n", "HTTP/1.1 20 OK\r\n\r\n", "HTTP/1.1 101 No\r\n\r\n"] {
                let client = try stage.connect()
                try client.send(Self.head)
                let service = try stage.service.accept()
                _ = try service.read(until: "\r\n\r\n")
                try service.send(bad)
                let head = try client.read(until: "\r\n\r\n")
                #expect(head.hasPrefix("HTTP/1.1 502 ") && !head.contains("close"))
                #expect(try client.read(until: "}\n") .hasPrefix("{\"error\":\"upstream unreachable\""))
            }
        }
    }

    @Test("heads over the limit get a 431 from a client and a 502 from a service")
    func tooLarge() throws {
        let long = "A: \(String(repeating: "a", count: 200_000))\r\n"
        try Stage.run { stage in
            var client = try stage.connect()
            try client.send("GET /x HTTP/1.1\r\nHost: my.example\r\n" + long)
            #expect(try client.readToEnd().hasPrefix("HTTP/1.1 431 "))
            client = try stage.connect()
            try client.send(Self.head)
            let service = try stage.service.accept()
            _ = try service.read(until: "\r\n\r\n")
            try service.send("HTTP/1.1 200 OK\r\nDate: now\r\n" + long)
            #expect(try client.read(until: "\r\n").hasPrefix("HTTP/1.1 502 "))
        }
    }

    @Test("refused heads are counted, by method if it is known")
    func refusedIsCounted() throws {
        let heads = [
            "PUT /x HTTP/1.1\r\nHost: a.b\r\nHost: a.b\r\n\r\n", "BREW /x HTTP/1.1\r\nA : b\r\n\r\n",
            "GET /x HTTP/9.9\r\nHost: a.b\r\n\r\n",
            "nonsense\r\n\r\n",
            "GET /x HTTP/1.1\r\nHost: my.example\r\nA: \(String(repeating: "a", count: 200_000))\r\n",
        ]
        try Stage.run { stage in
            for head in heads {
                let client = try stage.connect()
                try client.send(head)
                #expect(try client.readToEnd().hasPrefix("HTTP/1.1 "))
            }
            #expect(stage.requests == ["400 PUT": 1, "400 OTHER": 2, "505 OTHER": 1, "431 GET": 1])
        }
    }

    @Test("a long head within the limit is passed on, even in pieces")
    func longHead() throws {
        let long = "A: \(String(repeating: "a", count: 90_000))\r\n"
        try Stage.run { stage in
            let client = try stage.connect()
            try client.send("GET /x HTTP/1.1\r\nHost: my.example\r\n" + long)
            try client.send("\r\n")
            let service = try stage.service.accept()
            #expect(try service.read(until: "\r\n\r\n").contains(long))
            try service.send("HTTP/1.1 200 OK\r\nDate: now\r\nContent-Length: 0\r\n" + long)
            try service.send("\r\n")
            #expect(try client.read(until: "\r\n\r\n").contains(long))
        }
    }

    @Test("the client gets a 504 after the timeout, and the service's connection is reset")
    func timeout() throws {
        try Stage.run(timeout: 1000) { stage in
            let client = try stage.connect()
            try client.send(Self.head)
            let service = try stage.service.accept()
            _ = try service.read(until: "\r\n\r\n")
            #expect(try client.read(until: "\r\n").hasPrefix("HTTP/1.1 504 "))
            #expect(try client.read(until: "}\n").contains("{\"error\":\"upstream timeout: "))
            #expect(service.endsByReset())
        }
    }

    @Test("requests without an endpoint, for a reserved path, with CONNECT or without a service get an error")
    func nowhere() throws {
        try Stage.run { stage in
            let client = try stage.connect()
            for (request, status) in [
                ("GET /x HTTP/1.1\r\nHost: localhost\r\n\r\n", 400),
                ("GET /_piko/x HTTP/1.1\r\nHost: my.example\r\n\r\n", 404),
                ("GET /_pikos HTTP/1.1\r\nHost: localhost\r\n\r\n", 400),
            ] {
                try client.send(request)
                #expect(try client.read(until: "\r\n").hasPrefix("HTTP/1.1 \(status) "))
                _ = try client.read(until: "}\n")
            }
            try client.send("CONNECT my.example:80 HTTP/1.1\r\nHost: my.example:80\r\n\r\n")
            #expect(try client.read(until: "\r\n").hasPrefix("HTTP/1.1 501 "))
        }
        try Stage.run(servicePort: 1) { stage in
            let client = try stage.connect()
            try client.send(Self.head)
            #expect(try client.read(until: "}\n").hasPrefix("HTTP/1.1 502 "))
        }
    }

    @Test("moving: a connection moves to another loop and back with its requests, and responses stay in order")
    func moving() throws {
        try Stage.run(loops: 2) { stage in
            let client = try stage.connect()
            for round in 0..<6 {
                let body = round % 2 == 0 ? "hello" : ""
                let request =
                    "PUT /\(round) HTTP/1.1\r\nHost: my.example\r\nContent-Length: \(body.utf8.count)\r\n\r\n\(body)"
                try client.send(request + request)
                for _ in 0..<2 {
                    let service = try stage.acceptFresh()
                    #expect(try service.read(until: "\r\n\r\n").hasPrefix("PUT /\(round) "))
                    #expect(try service.read(body.utf8.count) == body)
                    try service.send(
                        "HTTP/1.1 200 OK\r\nDate: now\r\nContent-Length: 5\r\nConnection: close\r\n\r\nhello")
                    #expect(try client.read(Self.answer.utf8.count) == Self.answer)
                }
            }
            #expect(stage.moves > 4)
        }
    }

    @Test("draining: requests in progress finish and idle connections are closed")
    func drain() throws {
        try Stage.run(drainIdleTimeout: 300) { stage in
            let idle = try stage.connect()
            try idle.send(Self.head)
            let service = try stage.service.accept()
            _ = try service.read(until: "\r\n\r\n")
            try service.send(Self.answer)
            _ = try idle.read(Self.answer.utf8.count)
            let busy = try stage.connect()
            try busy.send(Self.head)
            _ = try service.read(until: "\r\n\r\n")
            stage.drain()
            #expect(try idle.readToEnd() == "")
            try service.send(Self.answer)
            #expect(try busy.readToEnd().hasSuffix("hello"))
        }
    }

    @Test("draining: a request that arrives on an idle connection is answered with Connection: close")
    func lateRequest() throws {
        try Stage.run { stage in
            let idle = try stage.connect()
            try idle.send(Self.head)
            let service = try stage.service.accept()
            _ = try service.read(until: "\r\n\r\n")
            try service.send(Self.answer)
            _ = try idle.read(Self.answer.utf8.count)
            stage.drain()
            try idle.send(Self.head)
            _ = try service.read(until: "\r\n\r\n")
            try service.send(Self.answer)
            let answer = try idle.readToEnd().lowercased()
            #expect(answer.contains("connection: close") && answer.hasSuffix("hello"))
        }
    }

    @Test("draining: a new client is answered with Connection: close")
    func lateClient() throws {
        try Stage.run { stage in
            stage.drain()
            let client = try stage.connect()
            try client.send(Self.head)
            let service = try stage.service.accept()
            _ = try service.read(until: "\r\n\r\n")
            try service.send(Self.answer)
            #expect(try client.readToEnd().lowercased().contains("connection: close"))
        }
    }
}
