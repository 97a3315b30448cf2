// SPDX-License-Identifier: MIT
// The steps of RequestPath.swift for the streams of a forward's shared connection: the values that they inherit from
// the connection, and the early bytes that follow their request head. Loop-confined.

import PikoCore
import PikoEngine
import Synchronization

/// What the streams of a forward inherit from the request that opened their connection. An ingress sees only that
/// request, so nothing in a stream may replace these values.
package final class ForwardConnectionContext: Sendable {
    /// The only endpoint that the streams can reach.
    package let endpoint: String
    package let host: [UInt8]
    let client: ClientAddress
    let isSecure: Bool
    private let isClosing = Atomic(false)

    package init(of connection: ClientConnection, head: RequestHead) {
        endpoint = connection.request.endpoint
        host = head.host.map { Array($0) } ?? []
        client = connection.request.client.withoutPort
        isSecure = connection.isSecure
    }

    /// Whether the forward has announced that it is closing the connection, without waiting for the agent's last
    /// frames.
    package var hasLeft: Bool {
        get { isClosing.load(ordering: .relaxed) }
        set { isClosing.store(newValue, ordering: .relaxed) }
    }
}

extension HTTPProxy {
    /// Serves a stream of a forward's shared connection.
    /// - Parameter isFirst: the first stream is exempt from the rate limit, because the request that opened the shared
    ///   connection was already counted.
    package func serve(_ stream: Connection, of origin: ForwardConnectionContext, isFirst: Bool) {
        let client = ClientConnection(stream, proxy: self, as: .forwardStream)
        client.known.forward = origin
        client.known.isCounted = isFirst
        add(client).start()
    }
}

extension ClientConnection {
    /// Starts copying the client's early bytes, if the upstream takes them. Call it after sending the request.
    func startForwardingEarlyBytes() {
        guard upstream.connection != nil, proxy.phases.upstreamTakesEarlyBytes(of: self) else { return }
        upstream.earlyBytesOffset = 0
        downstream.resume()
    }

    /// Copies the early bytes that the upstream does not have yet.
    /// - Parameter bytes: all bytes after the head. They stay unread, so that the next upstream can get them, too.
    func forwardEarlyBytes(_ bytes: UnsafeRawBufferPointer) {
        guard request.exchange.phase == .waiting, let connection = upstream.connection else { return }

        while let offset = upstream.earlyBytesOffset, let payload = EarlyBytes.pongPayloadRange(in: bytes, at: offset) {
            if isTCPStream {
                EarlyBytes.earlyFrameHeader(for: payload).withUnsafeBytes { _ = connection.write($0, more: true) }
            }
            let start = isTCPStream ? payload.lowerBound : offset
            connection.write(UnsafeRawBufferPointer(rebasing: bytes[start..<payload.upperBound]))

            upstream.earlyBytesOffset = payload.upperBound
            upstream.isDirty = true
            request.search.didSendEarlyBytes()
        }
    }
}
