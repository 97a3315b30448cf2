// SPDX-License-Identifier: MIT
// What a server and an agent do differently with a request. RequestPath.swift calls it and shows the whole way of a
// request.

import PikoCore
import PikoEngine

/// Where a request wants to go. The policies are asked before it gets there.
package enum Destination {
    /// To an upstream of its site.
    case site
    /// A member opens a session. Each request in it is asked about, so the session itself is not.
    case session
    /// A forward opens a shared connection. The policies decide about it, and again about each of its streams.
    case forwardConnection
    /// An agent opens a tunnel. It has tokens of its own.
    case tunnel
    /// A load balancer's health check. It is no client: policies, the access log, metrics and the drain ignore it.
    case probe(isReady: Bool)
    case nowhere(ProxyError)
}

/// What became of a request for a yamux session.
package enum SessionOpening {
    case opened
    /// The session belongs to another loop.
    case otherLoop(Int)
    case refused(ProxyError)
}

/// What a client got. Each request has one of the first three.
package enum ClientOutcome {
    /// An upstream has sent a response head, or has accepted the connection.
    case answered(status: UInt16)
    /// This proxy has responded itself. A policy chooses the status and the text.
    case rejected(ProxyError, status: UInt16, text: StaticString)
    /// The client has left before the response.
    case abandoned(after: TimeAmount)
    /// A response that began well has broken off.
    case broken(cause: StaticString?)
    /// The client has sent no valid head, so there is no request.
    case unreadable(error: StaticString)
}

/// The rules of one end of the tunnel. One object per proxy; loop-confined.
package protocol RequestPhases: AnyObject {
    /// A new connection begins like TLS, or TLS has to start on it. Returns how many of its first bytes were consumed,
    /// or nil if they are to be read as HTTP.
    func acceptTLS(from client: ClientConnection, firstBytes bytes: UnsafeRawBufferPointer) -> Int?

    /// Settles what a request is for. Called inside didRead, before the body is read, and again if the head is read
    /// again.
    func destination(of head: RequestHead, from client: ClientConnection) -> Destination

    /// The first request of a connection has passed the policies, or not. Refuses it if the connection came beyond the
    /// limit and cannot stay.
    func applyFairShare(to client: ClientConnection, destination: Destination) -> Destination

    /// Takes over the connection of a member or a forward that opens a yamux session.
    func openSession(for client: ClientConnection, head: RequestHead) -> SessionOpening

    /// Takes over the connection of an agent, with its head unread.
    func openTunnel(on connection: Connection)

    /// An agent has accepted the stream of a TCP client: answers the client and joins both.
    func join(_ client: ClientConnection)

    /// Whether the client's upstream may get its early bytes.
    func upstreamTakesEarlyBytes(of client: ClientConnection) -> Bool

    /// The error to show if a request is refused.
    func visibleError(_ error: ProxyError, for head: RequestHead) -> ProxyError

    /// An agent could not reach its service for the client, or the service has broken off.
    func serviceDidFail(_ client: ClientConnection)

    func record(_ outcome: ClientOutcome, of client: ClientConnection)

    /// A client may not do what it wanted.
    func recordDenial(of client: ClientConnection, error: StaticString)

    /// Completes the changes to the head before it is forwarded.
    func complete(_ rewrite: inout RequestRewrite, for client: ClientConnection)

    /// Writes the part of the head that only another node gets: `x-piko-...` fields.
    func writeFields(of client: ClientConnection, forNode node: String, to writer: HeadWriter)

    /// nil on an agent.
    var endpointOwners: EndpointOwners? { get }

    /// Returns the loops of this process that have tunnels for the client's request, for a node that asks.
    func loops(for client: ClientConnection) -> [Int]

    /// Returns the loop that should serve an HTTP/2 connection, of which these are the first bytes. nil if any can.
    func loop(forHTTP2 bytes: UnsafeRawBufferPointer, on proxy: HTTPProxy) -> Int?

    /// Adds to an error response what this process knows about the mistake.
    func explain(_ response: inout ErrorResponse, of error: ProxyError, to client: ClientConnection)

    /// Returns the text of an error response.
    func text(of error: ProxyError) -> StaticString

    /// Whether an endpoint without an agent had one lately.
    func wasServed(_ endpoint: String) -> Bool

    /// On a server: what the agent behind the client's upstream has last reported.
    func serviceHealth(for client: ClientConnection) -> ServiceHealth?

    /// On a server: what that agent lacks to dial its service, such as a local port.
    func agentShortage(for client: ClientConnection) -> ProxyError.Cause?

    /// On a server: whether a forward reaches a public endpoint, so that its token was not checked.
    func exposure(to client: ClientConnection) -> PublicExposureClassifier.ExposureReason?

    /// On a server: that agent wants the name of the caller.
    func wantsCaller(of client: ClientConnection) -> Bool

    /// On a server: that agent's `allow` list denies anonymous clients.
    func agentNeedsCredentials(of client: ClientConnection) -> Bool

    /// On a server: the counters of that agent's tenant.
    func tenant(of client: ClientConnection) -> TenantCounters?

    /// On a server: what marks a connection that came beyond the limit. The proxy only retains it.
    func overdraft(of connection: Connection) -> AnyObject?

    /// On an agent: a request that has a line in the audit log has ended.
    func endSession(of client: ClientConnection, error: StaticString?)
}
