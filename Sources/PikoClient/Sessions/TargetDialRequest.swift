// SPDX-License-Identifier: MIT
// A new stream of a network listener, until the agent has answered. Loop-confined.

import PikoCore
import PikoEngine

/// A node asks for a connection to the target in `header`.
public struct TargetDialRequest {
    public let header: StreamAuditHeader
    /// The stream carries no bytes before the answer. Set its handler to notice when the node gives up.
    public let stream: Connection
    /// Returns the stream, wrapped in a resumable connection if the client asked for one.
    let open: () -> Connection?

    /// Returns the client's connection, without a handler; nil if it has ended.
    public func accept() -> Connection? {
        sendDialResult(.connected)
        return open()
    }

    public func refuse(_ reason: TargetDialResult) {
        sendDialResult(reason)
        stream.close()
    }

    private func sendDialResult(_ answer: TargetDialResult) {
        stream.handler = nil
        stream.accept()
        answer.bytes.withUnsafeBytes { _ = stream.write($0) }
    }
}
