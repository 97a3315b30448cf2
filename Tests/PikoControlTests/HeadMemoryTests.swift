// SPDX-License-Identifier: MIT
// The memory budget for long heads: it is used while heads are received, held or unread, and always given back. Beyond
// the budget only long heads are refused. Real sockets on loopback; Integration/traffic/test_long_heads.py tests the whole
// process under load.

import PikoCore
import PikoEngine
import Testing

@testable import PikoControl
@testable import PikoProxy
@testable import PikoRuntime
@testable import TestSupport

#if canImport(Darwin)
    import Darwin
#else
    import Glibc
#endif

@Suite(.serialized, .blocking) struct HeadMemoryTests {
    private static let total = 4 << 20
    private static let answer = "HTTP/1.1 200 OK\r\nDate: now\r\nContent-Length: 5\r\n\r\nhello"

    /// A request with a head of about this many bytes.
    private static func head(_ bytes: Int, _ more: String = "") -> String {
        "GET /x HTTP/1.1\r\nHost: my.example\r\n\(more)X-Long: \(String(repeating: "l", count: bytes))\r\n\r\n"
    }

    /// A request with a header of about this many bytes that is not passed on.
    private static func headForUs(_ bytes: Int) -> String {
        "GET /x HTTP/1.1\r\nHost: my.example\r\nConnection: x-long\r\n"
            + "X-Long: \(String(repeating: "l", count: bytes))\r\n\r\n"
    }

    /// Runs a test with a budget, and checks that all of it was given back.
    private static func run(
        loops: Int = 1, timeout: TimeAmount = Stage.never, headTimeout: TimeAmount = Stage.never, total: Int = total,
        _ body: (Stage, ByteBudget) throws -> Void
    ) throws {
        let heads = ByteBudget(bytes: total)
        try Stage.run(loops: loops, timeout: timeout, headTimeout: headTimeout, heads: heads) { try body($0, heads) }
        #expect(heads.rest == total)
    }

    @Test func oneOwnerCannotUseUpTheBudget() {
        let budget = ByteBudget(bytes: 1000)
        var leases = (0..<10).compactMap { _ in budget.lease(100, for: FairShareOwner(hash: 1)) }
        #expect(leases.count == 5)
        #expect(budget.lease(200, for: FairShareOwner(hash: 2)) != nil)

        leases.removeAll()
        #expect(budget.lease(500, for: FairShareOwner(hash: 1)) != nil)
    }

    @Test("budget: a lease takes no more than is available and gives all of it back")
    func leases() {
        let budget = ByteBudget(bytes: 100)
        var lease = budget.lease(60)
        #expect(budget.lease(41) == nil && lease?.take(40) == true && lease?.take(1) == false)
        #expect(lease?.count == 100 && budget.rest == 0)
        lease = nil
        #expect(budget.rest == 100)
    }

    @Test("budget: heads of ordinary size and held bodies do not use it")
    func ordinary() throws {
        try Self.run { stage, heads in
            let client = try stage.connect()
            let body = String(repeating: "b", count: 65_536)
            try client.send(
                "POST /x HTTP/1.1\r\nHost: my.example\r\nX-Long: \(String(repeating: "l", count: 30_000))\r\n"
                    + "Content-Length: 65536\r\n\r\n"
                    + body)
            let service = try stage.service.accept()
            _ = try service.read(until: "\r\n\r\n")
            _ = try service.read(body.utf8.count)
            #expect(heads.rest == Self.total)
            try service.send(Self.answer)
            _ = try client.read(until: "hello")
        }
    }

    @Test("receiving: a long head uses memory until its client disconnects or times out")
    func gathered() throws {
        try Self.run { stage, heads in
            var client: TestSocket? = try stage.connect()
            try client?.send(String(Self.head(90_000).dropLast(2)))
            #expect(comesTrue { heads.rest <= Self.total - 90_000 })
            client = nil
            #expect(comesTrue { heads.rest == Self.total })
        }
        try Self.run(headTimeout: 1000) { stage, heads in
            let late = try stage.connect(sending: String(Self.head(90_000).dropLast(2)))
            #expect(try late.readToEnd().hasPrefix("HTTP/1.1 408 "))
            #expect(comesTrue { heads.rest == Self.total })
        }
    }

    @Test("receiving: a head that is too long or malformed gives its memory back")
    func refused() throws {
        try Self.run { stage, heads in
            for (rest, status) in [(String(repeating: "l", count: 20_000), 431), ("\r\nno field\r\n\r\n", 400)] {
                let client = try stage.connect()
                try client.send(String(Self.head(90_000).dropLast(4)))
                #expect(comesTrue { heads.rest <= Self.total - 90_000 })
                try client.send(rest)
                #expect(try client.read(until: "\r\n").hasPrefix("HTTP/1.1 \(status) "))
                #expect(comesTrue { heads.rest == Self.total })
            }
        }
    }

    @Test(
        "held: a long head gives its memory back if little of it is passed on, on any loop", arguments: [1, 2])
    func dropped(loops: Int) throws {
        try Self.run(loops: loops) { stage, heads in
            let client = try stage.connect()
            for _ in 0..<3 {
                try client.send(Self.headForUs(90_000))
                let service = try stage.acceptFresh()
                _ = try service.read(until: "\r\n\r\n")
                try service.send("HTTP/1.1 200 OK\r\nDate: now\r\nContent-Length: 5\r\nConnection: close\r\n\r\nhello")
                _ = try client.read(until: "hello")
                #expect(heads.rest == Self.total)
            }
            #expect(loops == 1 || stage.moves > 0)
        }
    }

    @Test(
        "held: a long head uses memory until the response begins, on any loop", arguments: [1, 2])
    func held(loops: Int) throws {
        try Self.run(loops: loops) { stage, heads in
            let client = try stage.connect()
            for _ in 0..<3 {
                try client.send(Self.head(90_000))
                let service = try stage.acceptFresh()
                _ = try service.read(until: "\r\n\r\n")
                #expect(heads.rest <= Self.total - 90_000)
                try service.send("HTTP/1.1 200 OK\r\nDate: now\r\nContent-Length: 5\r\nConnection: close\r\n\r\n")
                _ = try client.read(until: "\r\n\r\n")
                #expect(heads.rest == Self.total)
                try service.send("hello")
                _ = try client.read(5)
            }
            #expect(loops == 1 || stage.moves > 0)
        }
    }

    @Test(
        "held: memory is given back if the client leaves, the service disconnects or a timeout passes",
        arguments: ["client", "service", "time"])
    func broken(by what: String) throws {
        try Self.run(timeout: what == "time" ? 300 : Stage.never) { stage, heads in
            var client: TestSocket? = try stage.connect()
            try client?.send(Self.head(90_000))
            var service: TestSocket? = try stage.service.accept()
            if what != "time" { _ = try service?.read(until: "\r\n\r\n") }
            switch what {
            case "client":
                usleep(150_000)  // an earlier end would count as a half-close
                client = nil
            case "service": service = nil
            default: #expect(try client?.read(until: "\r\n").hasPrefix("HTTP/1.1 504 ") == true)
            }
            #expect(comesTrue { heads.rest == Self.total })
        }
    }

    @Test("held: an upload with a long head, and an upgrade, use no memory once their bytes flow")
    func flowing() throws {
        try Self.run { stage, heads in
            for (fields, answer) in [
                ("Transfer-Encoding: chunked\r\n", "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n"),
                (
                    "Connection: Upgrade\r\nUpgrade: x\r\n",
                    "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: x\r\n\r\n"
                ),
            ] {
                let client = try stage.connect()
                try client.send(Self.head(90_000, fields))
                let service = try stage.acceptFresh()
                _ = try service.read(until: "\r\n\r\n")
                try service.send(answer)
                _ = try client.read(until: "\r\n\r\n")
                #expect(heads.rest == Self.total)
            }
        }
    }

    @Test("response: a long head uses memory until the client has received it")
    func response() throws {
        try Self.run { stage, heads in
            let client = try stage.connect()
            try client.send("GET /x HTTP/1.1\r\nHost: my.example\r\n\r\n")
            let service = try stage.service.accept()
            _ = try service.read(until: "\r\n\r\n")
            try service.send(
                "HTTP/1.1 200 OK\r\nDate: now\r\nContent-Length: 5\r\nX-Long: " + String(repeating: "l", count: 90_000))
            #expect(comesTrue { heads.rest <= Self.total - 90_000 })
            try service.send("\r\n\r\nhello")
            _ = try client.read(until: "\r\n\r\nhello")
            #expect(comesTrue { heads.rest == Self.total })
        }
    }

    @Test(
        "full budget: long heads get a 503 and are counted, small ones are served, long ones again once there is room"
    )
    func bound() throws {
        let total = 185_000
        try Self.run(total: total) { stage, heads in
            var first: TestSocket? = try stage.connect()
            try first?.send(String(Self.head(90_000).dropLast(2)))
            #expect(comesTrue { heads.rest <= total - 90_000 })
            for unfinished in [true, false] {
                let second = try stage.connect()
                try second.send(String(Self.head(98_000).dropLast(unfinished ? 2 : 0)))
                let refusal = try second.read(until: "}\n")
                #expect(
                    refusal.hasPrefix("HTTP/1.1 503 ") && refusal.contains("retry-after: 1\r\n")
                        && refusal.contains("{\"error\":\"overloaded\""))
            }
            #expect(stage.faults(.memory) == 2)
            let small = try stage.connect()
            try small.send("GET /x HTTP/1.1\r\nHost: my.example\r\n\r\n")
            let service = try stage.service.accept()
            _ = try service.read(until: "\r\n\r\n")
            try service.send(Self.answer)
            _ = try small.read(until: "hello")
            first = nil
            #expect(comesTrue { heads.rest == total })
            try small.send(Self.head(40_000))
            _ = try service.read(until: "\r\n\r\n")
            try service.send(Self.answer)
            #expect(try small.read(until: "hello").hasPrefix("HTTP/1.1 200 "))
        }
    }

    @Test("full budget: a long response head gives a 502 and is counted, and the next response is passed on")
    func responseBound() throws {
        try Self.run(total: 80_000) { stage, heads in
            let client = try stage.connect()
            try client.send("GET /x HTTP/1.1\r\nHost: my.example\r\n\r\n")
            let service = try stage.service.accept()
            _ = try service.read(until: "\r\n\r\n")
            try service.send(
                "HTTP/1.1 200 OK\r\nDate: now\r\nContent-Length: 5\r\nX-Long: " + String(repeating: "l", count: 90_000))
            #expect(try client.read(until: "}\n").hasPrefix("HTTP/1.1 502 "))
            #expect(stage.faults(.memory) == 1 && heads.rest == 80_000)
            try client.send("GET /x HTTP/1.1\r\nHost: my.example\r\n\r\n")
            let fresh = try stage.acceptFresh()
            _ = try fresh.read(until: "\r\n\r\n")
            try fresh.send(Self.answer)
            #expect(try client.read(until: "hello").hasPrefix("HTTP/1.1 200 "))
        }
    }
}
