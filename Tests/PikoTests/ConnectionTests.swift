// SPDX-License-Identifier: MIT
// Connections of the SDK through a real server in this process: what arrives, how each side ends, and what waits.

import Piko
import PikoTesting
import Synchronization
import Testing

/// Runs `body` while the endpoint "echo" is served by `handler`.
func serving(
    _ handler: @escaping @Sendable (PikoConnection) async throws -> Void,
    _ body: (PikoTestServer) async throws -> Void
) async throws {
    try await withServer { server in
        let listener = try await server.piko.listen("echo")
        async let served: Void = listener.run(handler)
        do {
            try await body(server)
        } catch {
            await listener.close()
            try? await served
            throw error
        }
        await listener.close()
        try await served
    }
}

@Sendable func echo(_ connection: PikoConnection) async throws {
    for try await bytes in connection { try await connection.write(bytes) }
}

final class Flag: Sendable {
    private let value = Mutex(false)
    var isSet: Bool {
        get { value.withLock { $0 } }
        set { value.withLock { $0 = newValue } }
    }
}

extension PikoConnection {
    /// Reads up to the end.
    func readAll() async throws -> [UInt8] {
        var all: [UInt8] = []
        for try await bytes in self { all += bytes }
        return all
    }
}

@Suite(.timeLimit(.minutes(15))) struct ConnectionTests {
    @Test func everythingComesBackUnchanged() async throws {
        let sent = (0..<3_000_000).map { UInt8(truncatingIfNeeded: $0 &* 31 >> 3) }
        try await serving(echo) { server in
            let received = try await server.piko.connect("echo") { connection in
                async let all = connection.readAll()
                for start in stride(from: 0, to: sent.count, by: 70_000) {
                    try await connection.write(sent[start..<min(start + 70_000, sent.count)])
                }
                connection.finish()
                return try await all
            }
            #expect(received == sent)
        }
    }

    @Test func aClientThatFinishesStillGetsTheAnswer() async throws {
        try await serving { try await $0.write("\(try await $0.readAll().count) bytes".utf8) } _: { server in
            let answer = try await server.piko.connect("echo") { connection in
                try await connection.write("hello".utf8)
                connection.finish()
                return String(decoding: try await connection.readAll(), as: UTF8.self)
            }
            #expect(answer == "5 bytes")
        }
    }

    @Test func aHandlerThatThrowsResetsItsConnectionOnly() async throws {
        struct Mistake: Error {}
        try await serving { connection in
            if try await connection.read() == Array("bad".utf8) { throw Mistake() }
            try await connection.write("good".utf8)
        } _: { server in
            let other = try await server.piko.connect("echo")
            let error = await #expect(throws: PikoError.self) {
                try await server.piko.connect("echo") { connection in
                    try await connection.write("bad".utf8)
                    return try await connection.readAll()
                }
            }
            #expect(error?.code == .connectionLost)
            try await other.write("fine".utf8)
            #expect(try await other.read() == Array("good".utf8))
        }
    }

    @Test func aWriterWaitsForAPeerThatDoesNotRead() async throws {
        let (mayRead, release) = AsyncStream.makeStream(of: Void.self)
        let hasWritten = Flag()
        let size = 64 << 20
        try await serving { connection in
            let first = try await connection.read()
            if first == [1] { return try await connection.write([2]) }
            for await _ in mayRead { break }
            var count = first?.count ?? size
            while count < size { count += try await connection.read()?.count ?? size }
            try await connection.write([3])
        } _: { server in
            defer { release.finish() }
            let connection = try await server.piko.connect("echo")
            let written = Task {
                try await connection.write([UInt8](repeating: 0, count: size))
                hasWritten.isSet = true
            }
            let other = try await server.piko.connect("echo") { connection in
                try await connection.write([1])
                return try await connection.read()
            }
            #expect(other == [2])
            #expect(!hasWritten.isSet)
            release.yield()
            try await written.value
            #expect(try await connection.read() == [3])
        }
    }

    @Test func cancellingAReaderClosesItsConnection() async throws {
        let (ended, end) = AsyncStream.makeStream(of: PikoError.Code?.self)
        try await serving { connection in
            try await connection.write([1])
            do {
                _ = try await connection.readAll()
                end.yield(nil)
            } catch let error as PikoError {
                end.yield(error.code)
            }
        } _: { server in
            let connection = try await server.piko.connect("echo")
            #expect(try await connection.read() == [1])
            let reader = Task { try await connection.read() }
            reader.cancel()
            await #expect(throws: CancellationError.self) { try await reader.value }
            var codes = ended.makeAsyncIterator()
            #expect(await codes.next() == .some(.connectionLost))
        }
    }

    @Test func aClosedConnectionCannotBeWritten() async throws {
        try await serving(echo) { server in
            let connection = try await server.piko.connect("echo")
            await connection.close()
            let error = await #expect(throws: PikoError.self) { try await connection.write([1]) }
            #expect(error?.code == .closed)
        }
    }

    @Test func everythingWrittenArrivesAfterTheConnectionWasDropped() async throws {
        let (counts, count) = AsyncStream.makeStream(of: Int?.self)
        try await serving { count.yield(try? await $0.readAll().count) } _: { server in
            try await server.piko.connect("echo").write([UInt8](repeating: 1, count: 3_000_000))
            var received = counts.makeAsyncIterator()
            #expect(await received.next() == 3_000_000)
        }
    }
}
