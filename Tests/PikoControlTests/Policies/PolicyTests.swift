// SPDX-License-Identifier: MIT
// What the answers of a policy do to a request, over real sockets.

import PikoCore
import PikoEngine
import Testing

@testable import PikoControl
@testable import PikoProxy
@testable import TestSupport

/// Lets in what has the right `x-country`.
private struct SamplePolicy: Policy {
    func decide(about request: any PolicyInput) -> PolicyDecision {
        let country = request.head.fields.value(named: "x-country")
        guard request.endpoint == "my", country?.elementsEqual("nz".utf8) != true else { return .pass }
        return .answer(LocalResponse(403, "country not allowed"))
    }
}

/// Has to find something out about each request, and remembers nothing.
private struct CuriousPolicy<Finding>: Policy {
    let loop: EventLoop
    let look: (RequestHead) -> Finding

    func decide(about request: any PolicyInput) -> PolicyDecision {
        if request.lookupResult(Finding.self, of: self) != nil {
            request.edits.removesAuthorization = true
            return .pass
        }
        let finding = look(request.head)
        let question = PolicyLookup { [loop] done in
            let timer = Timer(on: loop) { done(finding) }
            timer.arm(1)
            return { timer.disarm() }
        } runNow: {
            finding
        }
        return .wait(question)
    }
}

/// Asks the same question as another policy, and keeps what it should not keep.
private final class ForgetfulPolicy: Policy {
    private weak var request: (any PolicyInput)?
    private var head: RequestHead?

    func decide(about request: any PolicyInput) -> PolicyDecision {
        if let kept = self.request, let head, kept !== request {
            let isEmpty = [kept.head, head].allSatisfy { $0.fields.count == 0 && $0.host == nil }
            return .answer(LocalResponse(isEmpty ? 418 : 500, "late"))
        }
        (self.request, head) = (request, request.head)
        return request.lookupResult(Int.self, of: self) == nil ? .pass : .refuse(.notFound)
    }
}

@Suite(.serialized, .blocking) struct PolicyTests {
    @Test("a policy refuses with a response of its own, and the connection stays open")
    func refusal() throws {
        let policies: @Sendable (EventLoop) -> [any Policy] = { _ in [SamplePolicy()] }
        try Stage.run(policies: policies) { stage in
            let client = try stage.connect()
            try client.send("GET /x HTTP/1.1\r\nHost: my.example\r\n\r\n")
            let told = try client.read(until: "}\n")
            #expect(told.hasPrefix("HTTP/1.1 403 Forbidden\r\n") && told.contains("{\"error\":\"country not allowed\""))
            for line in ["Host: my.example\r\nx-country: nz", "Host: other.example"] {
                try client.send("GET /x HTTP/1.1\r\n\(line)\r\n\r\n")
                let service = try stage.acceptFresh()
                _ = try service.read(until: "\r\n\r\n")
                try service.send("HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")
                service.shut()
                #expect(try client.read(until: "\r\n\r\n").hasPrefix("HTTP/1.1 204 "))
            }
        }
    }

    @Test("a policy never sees what another one has found out, nor, too late, the request of another client")
    func strangers() throws {
        let policies: @Sendable (EventLoop) -> [any Policy] = {
            [CuriousPolicy(loop: $0) { $0.byteCount }, ForgetfulPolicy()]
        }
        try Stage.run(policies: policies) { stage in
            let first = try stage.connect()
            try first.send("GET /x HTTP/1.1\r\nHost: my.example\r\n\r\n")
            let service = try stage.acceptFresh()
            _ = try service.read(until: "\r\n\r\n")
            let second = try stage.connect()
            try second.send("GET /x HTTP/1.1\r\nHost: your.example\r\n\r\n")
            #expect(try second.read(until: "\r\n\r\n").hasPrefix("HTTP/1.1 418 "))
            try service.send("HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")
            service.shut()
            #expect(try first.read(until: "\r\n\r\n").hasPrefix("HTTP/1.1 204 "))
        }
    }

    @Test("a request waits for what policies have to find out; one with a very long head gets the answers at once")
    func question() throws {
        let policies: @Sendable (EventLoop) -> [any Policy] = {
            [CuriousPolicy(loop: $0) { $0.byteCount }, CuriousPolicy(loop: $0) { $0.method.count == 3 }]
        }
        try Stage.run(policies: policies) { stage in
            for padding in [1, 50_000] {
                let client = try stage.connect()
                try client.send("GET /x HTTP/1.1\r\nHost: my.example\r\nAuthorization: secret\r\n")
                try client.send("x-pad: \(String(repeating: "p", count: padding))\r\n\r\n")
                let service = try stage.acceptFresh()
                let head = try service.read(until: "\r\n\r\n")
                #expect(head.contains("x-pad: p") && !head.contains("secret"))
                try service.send("HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")
                service.shut()
                #expect(try client.read(until: "\r\n\r\n").hasPrefix("HTTP/1.1 204 "))
            }
        }
    }
}
