// SPDX-License-Identifier: MIT
// The answer to a WebSocket opening handshake (RFC 6455 4.2), which WebSocketUpgradeCheck has checked.

import PikoCore
import PikoEngine

/// Answers upgrade requests.
package enum WebSocketUpgrade {
    /// The `Sec-WebSocket-Key` of a valid request.
    package static func key(of head: RequestHead) -> String {
        head.fields.value(of: .secWebSocketKey).map { String(decoding: $0, as: UTF8.self) } ?? ""
    }

    /// The complete 101 response.
    package static func answer(to head: RequestHead, _ response: HandshakeResponse) -> String {
        answer(to: key(of: head), response)
    }

    package static func answer(to key: String, _ response: HandshakeResponse) -> String {
        let head: EscapedHeadText = """
            HTTP/1.1 101 Switching Protocols\r
            Upgrade: websocket\r
            Connection: Upgrade\r
            Sec-WebSocket-Accept: \(WebSocketHandshake.accept(for: key) ?? "")\r
            \(response.lines)\(response.framingLine)\r

            """
        return head.text
    }
}
