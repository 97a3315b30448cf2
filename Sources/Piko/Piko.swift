// SPDX-License-Identifier: MIT
// The entry point of the SDK: how a program reaches a server, and what it can do there. A value without connections;
// listeners, connections and ports have types of their own.

public import Logging
import PikoClient
import PikoCore
import PikoEngine

/// Access to a piko server: serve endpoints, and connect to those of others.
///
/// A program that listens on an endpoint needs no public address and no open port. The tunnel is an outgoing connection
/// to the server.
///
/// ```swift
/// import Piko
///
/// let piko = Piko(url: "https://piko.example.com", token: .file("/run/secrets/piko"))
/// try await piko.listen("my-endpoint") { connection in
///     for try await bytes in connection { try await connection.write(bytes) }
/// }
/// ```
///
/// Cancelling a task closes what it opened. A lost tunnel is opened again, forever, with growing delays.
public struct Piko: Sendable {
    let access: ServerAccess

    /// A server whose two ports have one URL, because an ingress or a load balancer routes both.
    ///
    /// - Parameters:
    ///   - url: an `http` or `https` URL, with a path if the ingress has one for piko. An invalid URL is reported when
    ///     the program listens or connects.
    ///   - token: for servers that ask for one.
    ///   - options: certificates, timeouts and the number of tunnels.
    ///   - logger: reports lost and restored tunnels, and connections whose handler failed.
    public init(
        url: String, token: PikoToken? = nil, options: PikoOptions = PikoOptions(),
        logger: Logger = Logger(label: "piko")
    ) {
        access = ServerAccess(upstream: ("url", url), proxy: ("url", url), token, options, logger)
    }

    /// The server that a token names. The tokens of a server from `piko server init --address` have its URL and the
    /// hash of its public key. A later token in the same file cannot lead to another server.
    ///
    /// - Parameters:
    ///   - token: one without a URL is reported when the program listens or connects.
    ///   - options: certificates, timeouts and the number of tunnels.
    ///   - logger: as for ``init(url:token:options:logger:)``.
    public init(token: PikoToken, options: PikoOptions = PikoOptions(), logger: Logger = Logger(label: "piko")) {
        access = ServerAccess(upstream: nil, proxy: nil, token, options, logger)
    }

    /// A server whose ports have different URLs.
    ///
    /// ```swift
    /// let piko = Piko(upstream: "http://localhost:8001", proxy: "http://localhost:8000")
    /// ```
    ///
    /// - Parameters:
    ///   - upstream: the URL of the port for tunnels (8001), for ``listen(_:)``.
    ///   - proxy: the URL of the port for clients (8000), for ``connect(_:)`` and ``forward(_:port:)``.
    ///   - token: for servers that ask for one.
    ///   - options: certificates, timeouts and the number of tunnels.
    ///   - logger: as for ``init(url:token:options:logger:)``.
    public init(
        upstream: String, proxy: String, token: PikoToken? = nil, options: PikoOptions = PikoOptions(),
        logger: Logger = Logger(label: "piko")
    ) {
        access = ServerAccess(upstream: ("upstream", upstream), proxy: ("proxy", proxy), token, options, logger)
    }

    // MARK: Serving an endpoint

    /// Serves an endpoint until the task is cancelled. Each connection gets a child task.
    ///
    /// ```swift
    /// try await piko.listen("my-endpoint") { connection in
    ///     for try await bytes in connection { try await connection.write(bytes) }
    /// }
    /// ```
    ///
    /// The connection closes when `handler` returns. If `handler` throws, the connection is aborted, so that its peer
    /// sees an error. The other connections continue.
    ///
    /// - Throws: ``PikoError`` if the server refuses the first tunnel, and `CancellationError`.
    public func listen(
        _ endpoint: String, handler: @escaping @Sendable (PikoConnection) async throws -> Void
    ) async throws {
        try await listen(endpoint).run(handler)
    }

    /// Starts to serve an endpoint, and returns when its clients can connect.
    ///
    /// ```swift
    /// let listener = try await piko.listen("my-endpoint")
    /// print("ready")
    /// try await listener.run { connection in try await connection.write("hello\n".utf8) }
    /// ```
    ///
    /// Waits for as long as the server cannot be reached.
    ///
    /// - Throws: ``PikoError`` if the server refuses the first tunnel, and `CancellationError`.
    public func listen(_ endpoint: String) async throws -> PikoListener {
        let bridge = ListenerBridge(endpoint: endpoint, on: try Loops.shared.next(), access: access)
        try await bridge.start(try access.tunnels(for: endpoint))
        return PikoListener(bridge)
    }

    // MARK: Reaching an endpoint

    /// Connects to a TCP endpoint.
    ///
    /// ```swift
    /// let database = try await piko.connect("my-postgres")
    /// ```
    ///
    /// The connection closes when the program no longer refers to it.
    ///
    /// - Throws: ``PikoError``, with ``PikoError/Code/noListener`` if nothing serves the endpoint now, and
    ///   `CancellationError`.
    public func connect(_ endpoint: String) async throws -> PikoConnection {
        let dial = ConnectionDial(in: access.pool(on: try Loops.shared.next()))
        return PikoConnection(try await dial.run(endpoint, try access.dial()), endpoint: endpoint)
    }

    /// Connects to a TCP endpoint for the duration of `body`.
    ///
    /// ```swift
    /// let greeting = try await piko.connect("my-service") { connection in try await connection.read() }
    /// ```
    ///
    /// The connection closes when `body` returns, and is aborted if it throws.
    public func connect<Result: Sendable>(
        _ endpoint: String, _ body: (PikoConnection) async throws -> Result
    ) async throws -> Result {
        let connection = try await connect(endpoint)
        do {
            let result = try await body(connection)
            await connection.close()
            return result
        } catch {
            connection.abort()
            throw error
        }
    }

    // MARK: Local ports

    /// Opens a local port that leads to a TCP endpoint, for a library that wants a host and a port.
    ///
    /// ```swift
    /// let port = try await piko.forward("my-postgres")
    /// let url = "postgresql://app@127.0.0.1:\(port)/app"
    /// ```
    ///
    /// The port listens on 127.0.0.1 until ``PikoPort/close()`` or the end of the process. On Linux, it accepts only
    /// your user, root and the users of your child processes, unless you name its number.
    ///
    /// - Parameters:
    ///   - endpoint: the TCP endpoint that clients of the port reach.
    ///   - port: the number of the port; 0 for any free one.
    /// - Throws: ``PikoError`` if the port is in use.
    public func forward(_ endpoint: String, port: Int = 0) async throws -> PikoPort {
        let bridge = PortBridge(endpoint: endpoint, on: try Loops.shared.next(), logger: access.logger)
        let opened = PikoPort(bridge, number: try await bridge.open(port, try access.dial()))
        if Task.isCancelled {
            await opened.close()
            throw CancellationError()
        }
        return opened
    }

    /// Opens a local port that leads to a TCP endpoint for the duration of `body`.
    ///
    /// ```swift
    /// try await piko.forward("my-postgres") { port in
    ///     try await migrate("postgresql://app@127.0.0.1:\(port)/app")
    /// }
    /// ```
    public func forward<Result: Sendable>(
        _ endpoint: String, port: Int = 0, _ body: (PikoPort) async throws -> Result
    ) async throws -> Result {
        let port = try await forward(endpoint, port: port)
        do {
            let result = try await body(port)
            await port.close()
            return result
        } catch {
            await port.close()
            throw error
        }
    }
}
