// SPDX-License-Identifier: MIT
// A client's connection while the node is at its limit of connections: admits its first request, or sheds it.
// ConnectionFairShare has the rules. Loop-confined.

import PikoCore
import PikoEngine
import PikoProxy

extension ClientConnection {
    /// Whether this is a stream of an HTTP/2 connection on the same loop. Such a stream does not count towards the
    /// connection limit.
    var isLocalStream: Bool { origin.map { proxy.http2Clients[$0.client] != nil } ?? false }

    /// The permit with which the connection was accepted above the node's connection limit; nil if it needed none.
    var overdraft: (any ConnectionOverdraft)? {
        guard let origin else { return downstream?.attachment as? OverLimitConnectionPermit }
        return proxy.http2Clients[origin.client]?.overdraft
    }

    /// Sends a 503 if the response has not begun, and closes the connection.
    func closeToShedLoad() {
        guard state == .exchange, !isShed else { return cut() }
        isShed = true
        request.exchange.stopKeepingClient()
        handle(.shed)
    }
}

extension ServerPhases {
    func overdraft(of connection: Connection) -> (any ConnectionOverdraft)? {
        connection.attachment as? OverLimitConnectionPermit
    }

    func applyFairShare(to client: ClientConnection, destination: Destination) -> Destination {
        guard places?.overdraftCount ?? 0 > 0, let overdraft = client.overdraft, overdraft.isOpen,
            let node = server?.node
        else { return destination }

        switch destination {
        case .site, .forwardConnection:
            if node.share.admit(overdraft, to: client.endpoint) { return destination }
            node.recordRefusedConnection()
            client.isShed = true
            return .nowhere(.fairShare)
        case .session: _ = node.share.admit(overdraft, to: nil)
        case .nowhere, .probe: client.isShed = true
        case .tunnel: break
        }
        return destination
    }
}
