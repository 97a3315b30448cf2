// SPDX-License-Identifier: MIT
// The digest that stands for an id or a name in gossip, cookies and handshakes. Any thread.

public enum PeerDigest {
    /// 28 characters of base64, which differ for each purpose. Nodes of all releases compare them, so the function is
    /// fixed: it is that of `Sec-WebSocket-Accept`. Returns nil if purpose and text have more than 86 bytes together.
    public static func of(_ text: String, for purpose: String) -> String? {
        WebSocketHandshake.accept(for: "piko \(purpose) \(text)")
    }
}
