// SPDX-License-Identifier: MIT
// The connections that the sessions of a forward share, one for each endpoint in use. Loop-confined.

import PikoCore
import PikoEngine

/// The shared connections of one loop.
///
/// A connection for each session would cost a TCP and a TLS handshake each time. So a session offers to turn its
/// WebSocket into a yamux session. If the node accepts, that and later sessions open streams in it
/// (`EndpointConnection`). A stream carries the same upgrade and frames as a dedicated connection. So each stream is
/// authorized separately, and a session can resume on either kind.
public final class EndpointConnectionPool {
    /// With more endpoints than this, the unused entries are removed.
    private static let maxEndpoints: Int = 1024

    private var connections: [String: EndpointConnection] = [:]
    /// They serve only the sessions from before `retireAll`.
    private var retired: [EndpointConnection] = []
    private(set) var isClosed: Bool = false
    /// A session that cannot resume ends before its agent has acknowledged the last bytes.
    var hadUnresumableSession: Bool = false

    /// Whether its sessions are UDP clients. They need a pool of their own, because a node may share connections only
    /// for TCP.
    let carriesUDP: Bool

    public init(carriesUDP: Bool = false) { self.carriesUDP = carriesUDP }

    func connection(to endpoint: String, on loop: EventLoop) -> EndpointConnection {
        if let connection = connections[endpoint] { return connection }
        if connections.count >= Self.maxEndpoints { connections = connections.filter { !$0.value.isUnused } }

        let connection: EndpointConnection = EndpointConnection(pool: isClosed ? nil : self, on: loop)
        connections[endpoint] = connection
        return connection
    }

    /// Opens the endpoint's connection before its first session. The completion runs once, never inside this call.
    /// It gets nil if an agent serves the endpoint. A failure may only mean that the node does not share connections.
    /// - Throws: `DialFailure.token`.
    public func open(
        to endpoint: String, settings: EndpointDial, on loop: EventLoop, completion: @escaping (DialFailure?) -> Void
    ) throws(DialFailure) -> WebSocketDial {
        var request = try settings.request(for: endpoint)
        request.handshake.offersStreams = true
        // Name a listener that does not exist, on purpose: a node that does not support shared connections then refuses
        // the dial, instead of opening a connection to the service.
        request.handshake.listener = "none"

        let connection: EndpointConnection = connection(to: endpoint, on: loop)
        let tls = request.tls
        weak var sent: WebSocketDial?
        let dial = WebSocketDial.dial(request, on: loop) { [start = loop.now] result in
            switch result {
            case .failure(let failure): return completion(failure)
            case .success(let socket):
                if let node = sent?.node, node.acceptsStreams {
                    _ = connection.adopt(socket, node: node, tls: tls, dialedAt: start, for: nil)
                } else {
                    socket.abort()
                }
            }
            completion(nil)
        }
        sent = dial
        return dial
    }

    /// Stops using the current connections for new sessions, because the server's address or certificates may have
    /// changed.
    public func retireAll() {
        for connection in connections.values { connection.retireCurrent() }
        retired = (retired + connections.values).filter { !$0.isUnused }
        connections = [:]
    }

    /// Closes all connections with their streams. Any connection that opens later is closed at once.
    /// - Parameter awaitsNodes: false saves a round trip, but the last frames are not retransmitted if they are lost.
    public func close(awaitsNodes: Bool = true) {
        isClosed = true
        for connection in retired + connections.values {
            connection.run { connection.machine.stopSharing(now: connection.loop.now) }
            for shared in connection.sharedConnections.values {
                shared.close()
                if !awaitsNodes, !hadUnresumableSession { shared.session?.finishClosing() }
            }
        }
    }
}
