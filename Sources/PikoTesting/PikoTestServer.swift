// SPDX-License-Identifier: MIT
// A piko server for the tests of programs that use the SDK. It runs inside the test's process. Any thread.

import Dispatch
public import Piko
import PikoControl
import PikoDevices

/// A server on free ports of this machine, which starts in a few milliseconds.
///
/// ```swift
/// import PikoTesting
///
/// @Test func greets() async throws {
///     try await PikoTestServer.run { server in
///         let listener = try await server.piko.listen("greeter")
///         async let served: Void = listener.run { try await $0.write("hello".utf8) }
///         let greeting = try await server.piko.connect("greeter") { try await $0.read() }
///         #expect(greeting == Array("hello".utf8))
///         await listener.close()
///         try await served
///     }
/// }
/// ```
public struct PikoTestServer: Sendable {
    private let node: EmbeddedNode

    /// Access to this server, without a token.
    public let piko: Piko
    /// The URL of the port for clients, for HTTP requests to endpoints.
    public var proxyURL: String { "http://\(node.proxy)" }
    /// The URL of the port for tunnels.
    public var upstreamURL: String { "http://\(node.upstream)" }

    /// Starts a server. Stop it with ``stop()``.
    ///
    /// - Parameter secretKey: if set, both ports ask for a token that is signed with this key (HS256).
    public static func start(secretKey: String = "") async throws -> PikoTestServer {
        PikoTestServer(node: try await onThread { try EmbeddedNode(key: secretKey, features: [DevicesFeature.self]) })
    }

    /// Starts a server for the duration of `body`.
    public static func run<Result: Sendable>(_ body: (PikoTestServer) async throws -> Result) async throws -> Result {
        let server = try await start()
        do {
            let result = try await body(server)
            await server.stop()
            return result
        } catch {
            await server.stop()
            throw error
        }
    }

    private init(node: EmbeddedNode) {
        self.node = node
        piko = Piko(upstream: "http://\(node.upstream)", proxy: "http://\(node.proxy)")
    }

    /// Stops the server and ends all connections.
    public func stop() async { try? await Self.onThread { [node] in node.end() } }

    /// Runs a call that waits for an event loop, which the threads of Swift's tasks must not do. A queue of its own
    /// gets a thread at once, even if those of the global queues are all busy.
    private static func onThread<Result: Sendable>(_ body: @escaping @Sendable () throws -> Result) async throws
        -> Result
    {
        try await withCheckedThrowingContinuation { continuation in
            DispatchQueue(label: "piko-test-server").async { continuation.resume(with: Swift.Result { try body() }) }
        }
    }
}
