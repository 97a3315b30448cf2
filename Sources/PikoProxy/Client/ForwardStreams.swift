// SPDX-License-Identifier: MIT
// The streams of a forward's shared connection, and the values that they inherit from it. Loop-confined.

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
