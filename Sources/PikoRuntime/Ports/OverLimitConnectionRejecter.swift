// SPDX-License-Identifier: MIT
// Rejects connections that exceed a port's limit: sends each an error response and closes it. Such a connection stays
// open until the response is sent and the peer closes (and until a TLS handshake has finished), so their number has its
// own limit. Loop-confined.

import PikoCore
import PikoEngine
import Synchronization

/// Sends error responses to connections beyond a limit, and handles them until they have closed.
package final class OverLimitConnectionRejecter: ConnectionHandler {
    /// Maximum number of rejected connections that are still open; further ones are reset without a response.
    private static let maxOpen = 256
    /// The rejected connections that are still open. One count for all loops, because they share the file descriptors.
    private static let openCount = Atomic<Int>(0)

    package init() {}

    /// Answers with this status and closes the connection, which must not have a handler yet.
    package func refuse(_ connection: Connection, status: UInt16, text: StaticString) {
        guard Self.openCount.load(ordering: .relaxed) < Self.maxOpen else { return connection.abort() }
        Self.openCount.add(1, ordering: .relaxed)
        connection.handler = self

        var response = LocalResponse(status, text)
        response.allowedOrigin = "*"
        connection.write(response)
        connection.close()
    }

    package func connection(_ connection: Connection, didRead bytes: UnsafeRawBufferPointer) -> Int { bytes.count }

    package func connectionDidClose(_ connection: Connection, error: EngineError?) {
        assert(Self.openCount.load(ordering: .relaxed) > 0, "each connection was counted when it was refused")
        Self.openCount.subtract(1, ordering: .relaxed)
    }
}

extension Connection {
    /// Writes a complete response of this process with `Connection: close`. The caller closes the connection.
    package func write(_ response: LocalResponse) {
        var response = response
        response.date = Array(WallTime.now.httpDate.utf8)
        let writer = HeadWriter()
        response.append(to: writer)
        write(writer.bytes)
    }
}
