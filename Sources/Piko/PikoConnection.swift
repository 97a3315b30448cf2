// SPDX-License-Identifier: MIT
// The public type for a connection: an asynchronous sequence of what arrives, and a method that writes. StreamBridge
// does the work. Any thread.

/// A connection through piko, in either direction.
///
/// Read it as a sequence, and write to it:
///
/// ```swift
/// let connection = try await piko.connect("my-echo")
/// try await connection.write("hello\n".utf8)
/// for try await bytes in connection {
///     print(String(decoding: bytes, as: UTF8.self))
/// }
/// ```
///
/// Each element contains everything that has arrived since the last one, at most about 256 KiB. The boundaries
/// between the peer's writes are not kept.
///
/// If the program reads slowly, the peer has to wait. If the peer reads slowly, ``write(_:)-([UInt8])`` waits.
/// Cancelling a task that reads or writes aborts the connection.
public final class PikoConnection: AsyncSequence, Sendable {
    /// What has arrived since the last element.
    public typealias Element = [UInt8]

    /// The endpoint that the connection leads to.
    public let endpoint: String
    private let bridge: StreamBridge

    init(_ bridge: StreamBridge, endpoint: String) {
        self.bridge = bridge
        self.endpoint = endpoint
    }

    deinit { bridge.startClosing() }

    // MARK: Reading

    /// Returns what has arrived. Waits for at least one byte.
    ///
    /// ```swift
    /// let greeting = try await connection.read()
    /// ```
    ///
    /// - Returns: nil when the peer has finished sending.
    /// - Throws: ``PikoError`` with ``PikoError/Code/connectionLost``, and `CancellationError`.
    public func read() async throws -> [UInt8]? { try await bridge.read() }

    /// Iterates over what arrives.
    public struct Iterator: AsyncIteratorProtocol {
        fileprivate let connection: PikoConnection

        /// Returns what has arrived, or nil when the peer has finished sending.
        public mutating func next() async throws -> [UInt8]? { try await connection.read() }
    }

    /// Begins to read. Several iterators share what arrives.
    public func makeAsyncIterator() -> Iterator { Iterator(connection: self) }

    // MARK: Writing

    /// Sends bytes. Waits while the peer has more than 256 KiB left to take.
    ///
    /// - Throws: ``PikoError`` if the connection was lost or closed, and `CancellationError`.
    public func write(_ bytes: [UInt8]) async throws { try await bridge.write(bytes) }

    /// Sends bytes of any type: a string's `utf8`, `Data`, a view of a `ByteBuffer`.
    ///
    /// ```swift
    /// try await connection.write("hello\n".utf8)
    /// ```
    public func write(_ bytes: some Sequence<UInt8>) async throws { try await bridge.write(Array(bytes)) }

    // MARK: Ending

    /// Tells the peer that nothing more follows. The program can continue to read.
    ///
    /// A server of Go Piko ends both directions instead.
    public func finish() { bridge.finish() }

    /// Closes the connection after everything that was written, and returns when it has closed.
    ///
    /// What still arrives is discarded. Connections of ``Piko/listen(_:handler:)`` close by themselves.
    public func close() async { await bridge.close() }

    /// Closes the connection now. The peer sees a reset, so it knows that data may be missing.
    public func abort() { bridge.abort() }

    // MARK: Other libraries

    /// Hands the connection over to a socket, for a library that expects one, such as swift-nio:
    ///
    /// ```swift
    /// try await piko.listen("my-endpoint") { connection in
    ///     let channel = try await ClientBootstrap(group: .singletonMultiThreadedEventLoopGroup)
    ///         .withConnectedSocket(connection.takeSocket()) { channel in ... }
    /// }
    /// ```
    ///
    /// Call it before the first read. This object is closed afterwards; the socket carries the connection on.
    ///
    /// - Returns: the descriptor of a connected Unix socket. The caller closes it.
    public func takeSocket() async throws -> CInt { try await bridge.detachToSocket() }
}
