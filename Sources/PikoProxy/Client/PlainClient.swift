// SPDX-License-Identifier: MIT
// Clients that speak no HTTP: those of public ports and of TLS passthrough. The port or the SNI name selects their
// endpoint. From there on they take the same path as any request (RequestPath.swift), but they receive only the
// service's bytes, never an HTTP response of this node. Loop-confined.

import PikoCore
import PikoEngine
import PikoRuntime

/// The destination of a client that speaks no HTTP.
package struct NonHTTPClientRequest {
    package init(site: Site, carries: ServiceProtocol = ServiceProtocol.tcp, host: String = "", refusals: Counter) {
        self.site = site
        self.carries = carries
        self.host = host
        self.refusals = refusals
    }

    var site: Site
    /// The client's protocol; `tls` for TLS passthrough.
    var carries = ServiceProtocol.tcp
    /// The SNI name of a TLS client.
    var host = ""
    /// See `Principal.isAtOpenPort`.
    package var isAtOpenPort = false
    /// Counts the clients that no agent has accepted.
    let refusals: Counter
}

extension HTTPProxy {
    /// Connects a client that speaks no HTTP with a service.
    package func connect(_ connection: Connection, for arrival: NonHTTPClientRequest) {
        let client = add(ClientConnection(connection, proxy: self, as: .direct))
        connection.handler = client
        client.beginNonHTTPRequest(arrival)
    }
}

extension ClientConnection {
    /// Connects the client with a service. Its bytes stay unread until an agent has accepted the connection.
    /// - Parameter bytes: the bytes received so far. They are valid only during the current `didRead` call.
    func beginNonHTTPRequest(
        _ arrival: NonHTTPClientRequest, unread bytes: UnsafeRawBufferPointer = .init(start: nil, count: 0)
    ) {
        request.id = RequestID.new(.random(in: 0 ... .max), .random(in: 0 ... .max))
        request.use(
            ResolvedRequest(arrival.carries, at: arrival.site, mustBeDeclared: proxy.settings.tcpMustBeDeclared))
        request.hasHead = false
        resolveClientAddress(nil)
        request.tcp = TCPClientHandshake(self, isAtOpenPort: arrival.isAtOpenPort, refusals: arrival.refusals)

        let destination = admit(to: .site, canWait: false)
        headDidEnd()

        request.traits.method = .get
        request.traits.isUpgrade = true
        _ = beginExchange(0, behind: 0)
        recorder.begin(&request, serverName: arrival.host)
        if case .nowhere(let error)? = destination { return handle(.refused(error)) }

        unread = bytes
        perform(request.exchange.begin())
        unread = UnsafeRawBufferPointer(start: nil, count: 0)
    }

    /// Connects a TLS client whose ClientHello is in `bytes`. Returns how many bytes were consumed.
    package func passTLSThrough(_ arrival: NonHTTPClientRequest, clientHello bytes: UnsafeRawBufferPointer) -> Int {
        downstream.onHandshake = nil
        downstream.stopReading()
        beginNonHTTPRequest(arrival, unread: bytes)
        return hasMoved ? bytes.count : 0
    }

    /// Joins the client to the WebSocket of another node, which has responded to the upgrade.
    func joinToPeerWebSocket() {
        // The upgrade fails only if the connection has closed or memory is short. Both count as a refusal.
        guard upstream.response.isUpgrade, let connection = upstream.connection,
            let socket = try? connection.upgradeToWebSocket(
                client: true, halfClose: HandshakeResponse(proxy.responseHead.fields).acceptsHalfClose)
        else { return handle(.upstreamDeclined(upstream.response.status == 502 ? .declined : .refusedByAgent)) }

        if request.carries == .udp { downstream.expectDatagramOffer(at: socket.peerAddress) }
        upstream.connection = socket
        proxy.phases.join(self)
    }
}
