// SPDX-License-Identifier: MIT
// Listeners and ports of the SDK: how they end, what they leave to others, and the errors of their first connection.

import Dispatch
import Logging
import Piko
import PikoTesting
import Testing

#if canImport(Darwin)
    import Darwin
#else
    import Glibc
#endif

@Suite(.timeLimit(.minutes(15))) struct ListenerTests {
    @Test func cancellingAListenerClosesEverythingInIt() async throws {
        try await withServer { server in
            let listener = try await server.piko.listen("echo")
            let served = Task { try await listener.run(echo) }
            let connection = try await server.piko.connect("echo")
            try await connection.write([1])
            #expect(try await connection.read() == [1])
            served.cancel()
            await #expect(throws: CancellationError.self) { try await served.value }
            await #expect(throws: PikoError.self) { try await connection.read() }
            let error = await #expect(throws: PikoError.self) { try await server.piko.connect("echo") }
            #expect(error?.code == .noListener)
        }
    }

    @Test(.timeLimit(.minutes(1))) func aConnectionEndsWhenItsListenerHasVanished() async throws {
        try await withServer { server in
            let cable = try Cable(to: try #require(server.upstreamURL.split(separator: ":").last.flatMap { Int($0) }))
            defer { cable.remove() }
            let piko = Piko(upstream: "http://127.0.0.1:\(cable.port)", proxy: server.proxyURL, logger: .silent)
            let listener = try await piko.listen("echo")
            async let served: Void = listener.run(echo)
            let connection = try await server.piko.connect("echo")
            try await connection.write([1])
            #expect(try await connection.read() == [1])
            cable.cut()
            await #expect(throws: PikoError.self) { try await connection.read() }
            await listener.close()
            try await served
        }
    }

    @Test func aDrainedListenerFinishesItsConnections() async throws {
        try await withServer { server in
            let old = try await server.piko.listen("echo")
            let served = Task { try await old.run(echo) }
            let connection = try await server.piko.connect("echo")
            try await connection.write([1])
            #expect(try await connection.read() == [1])
            old.drain()
            try await connection.write([2])
            #expect(try await connection.read() == [2])
            await connection.close()
            try await served.value
        }
    }

    @Test func aListenerIsASequenceOfConnections() async throws {
        try await withServer { server in
            let listener = try await server.piko.listen("greeter")
            let client = Task {
                let greeting = try? await server.piko.connect("greeter") { try await $0.read() }
                // Otherwise the loop would wait forever.
                if greeting == nil { await listener.close() }
                return greeting
            }
            for try await connection in listener {
                #expect(connection.endpoint == "greeter")
                try await connection.write([7])
                await connection.close()
                break
            }
            #expect(await client.value == [7])
            await listener.close()
        }
    }

    @Test func aSocketCarriesTheConnectionOn() async throws {
        try await serving { connection in
            let socket = try await connection.takeSocket()
            defer { close(socket) }
            try await blocking {
                var bytes = [UInt8](repeating: 0, count: 5)
                #expect(recv(socket, &bytes, 5, Int32(MSG_WAITALL)) == 5)
                bytes.reverse()
                #expect(send(socket, &bytes, 5, 0) == 5)
            }
        } _: { server in
            let answer = try await server.piko.connect("echo") { connection in
                try await connection.write("hello".utf8)
                return try await connection.readAll()
            }
            #expect(answer == Array("olleh".utf8))
        }
    }

    @Test func aForwardedPortLeadsToTheEndpoint() async throws {
        try await serving(echo) { server in
            let closed = try await server.piko.forward("echo") { port in
                #expect("\(port)" == "\(port.number)")
                let answer = try await blocking { try TCPClient(port: port.number).ask("hello") }
                #expect(answer == "hello")
                return port.number
            }
            #expect(throws: (any Error).self) { try TCPClient(port: closed) }
        }
    }

    #if os(Linux)
        @Test(.enabled(if: getuid() == 0, "needs root")) func onlyANamedPortAdmitsOtherUsers() async throws {
            @Sendable func askAsAnotherUser(at port: Int) async throws -> String? {
                try await blocking { try? TCPClient(port: port, user: 60002).ask("hello") }
            }

            try await serving(echo) { server in
                let number = try await server.piko.forward("echo") { port in
                    let reply = try await askAsAnotherUser(at: port.number)
                    #expect(reply == nil)
                    return port.number
                }
                let reply = try await server.piko.forward("echo", port: number) { _ in
                    try await askAsAnotherUser(at: number)
                }
                #expect(reply == "hello")
            }
        }
    #endif
}

@Suite struct PikoErrorTests {
    private func failure(_ body: () async throws -> Void) async -> PikoError? {
        await #expect(throws: PikoError.self) { try await body() }
    }

    @Test func aURLThatIsNoneIsNamed() async {
        let error = await failure { _ = try await Piko(url: "piko.example.com").connect("db") }
        #expect(error?.code == .configuration)
        #expect(
            error?.description
                == "url: expected an http or https URL such as https://piko.example.com, got \"piko.example.com\"")
    }

    @Test func aTokenFileThatIsMissingIsNamed() async {
        let piko = Piko(url: "http://localhost:1", token: .file("/nowhere"), logger: .silent)
        for error in [
            await failure { _ = try await piko.connect("db") }, await failure { _ = try await piko.listen("db") },
        ] {
            #expect(error?.code == .configuration)
            #expect(error?.description == "token: expected a readable file, got \"/nowhere\"; No such file or directory")
        }
    }

    @Test func aServerThatAsksForATokenSaysSo() async throws {
        let server = try await PikoTestServer.start(secretKey: "secret")
        let piko = Piko(
            upstream: server.upstreamURL, proxy: server.proxyURL, token: .text("wrong"), logger: .silent)
        for error in [
            await failure { _ = try await piko.connect("db") }, await failure { _ = try await piko.listen("db") },
        ] {
            #expect(error?.code == .unauthorized)
            #expect(error?.description.hasSuffix("pass a valid one as Piko(url:token:)") == true)
        }
        await server.stop()
    }

    /// An ingress may have removed the token.
    @Test func aMissingTokenGetsNoAdvice() async throws {
        let server = try await PikoTestServer.start(secretKey: "secret")
        let error = await failure { _ = try await Piko(url: server.proxyURL, logger: .silent).connect("db") }
        #expect(error?.code == .unauthorized)
        #expect(error?.description == "\(server.proxyURL) responded with status 401: missing authorization")
        await server.stop()
    }

    @Test func aServerThatDoesNotRunIsUnreachable() async {
        let error = await failure { _ = try await Piko(url: "http://127.0.0.1:1").connect("db") }
        #expect(error?.code == .unreachable)
        #expect(error?.description.hasSuffix("; check the port, and whether the server runs") == true)
    }

    @Test func waitingForAServerCanBeCancelled() async {
        let piko = Piko(url: "http://127.0.0.1:1", logger: .silent)
        let waiting = Task { try await piko.listen("db") }
        waiting.cancel()
        await #expect(throws: CancellationError.self) { try await waiting.value }
    }
}

extension Logger {
    static let silent = Logger(label: "silent") { _ in SwiftLogNoOpLogHandler() }
}

/// Runs a call that blocks, on a thread of its own. Swift has one thread for tasks per processor, and the other side of
/// the connection needs one.
func blocking<Result: Sendable>(_ body: @escaping @Sendable () throws -> Result) async throws -> Result {
    try await withCheckedThrowingContinuation { continuation in
        DispatchQueue(label: "blocking").async { continuation.resume(with: Swift.Result(catching: body)) }
    }
}

/// A blocking client of a local port.
final class TCPClient: Sendable {
    struct Refused: Error {}
    let descriptor: Int32

    init(port: Int, user: uid_t? = nil) throws {
        descriptor = socket(AF_INET, streamSocket, 0)
        if let user { precondition(fchown(descriptor, user, user) == 0) }
        var address = sockaddr_in()
        address.sin_family = sa_family_t(AF_INET)
        address.sin_port = in_port_t(port).bigEndian
        address.sin_addr.s_addr = UInt32(0x7F00_0001).bigEndian
        let status = withUnsafePointer(to: &address) {
            $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                connect(descriptor, $0, socklen_t(MemoryLayout<sockaddr_in>.size))
            }
        }
        // All properties are set, so deinit runs after this throw, too.
        if status != 0 { throw Refused() }
    }

    deinit { close(descriptor) }

    /// Sends a text and returns an answer of the same length.
    func ask(_ text: String) throws -> String {
        var bytes = Array(text.utf8)
        guard send(descriptor, &bytes, bytes.count, Int32(MSG_NOSIGNAL)) == bytes.count,
            recv(descriptor, &bytes, bytes.count, Int32(MSG_WAITALL)) == bytes.count
        else { throw Refused() }
        return String(decoding: bytes, as: UTF8.self)
    }
}
