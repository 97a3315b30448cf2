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

/// The agent behind a tunnel, as its node knows it.
package protocol UpstreamAgent: AnyObject {
    /// What it has last reported.
    var serviceHealth: ServiceHealth { get }
    /// Why it cannot dial its service; nil if the service refuses, or the cause is unknown.
    var dialFailure: ProxyError.Cause? { get }
    var wantsCallers: Bool { get }
    /// Its `allow` list denies anonymous clients.
    var needsCredentials: Bool { get }
    /// The counters of its tenant.
    var usage: TenantCounters? { get }
}

/// Marks a connection that was provisionally accepted above the node's limit.
package protocol ConnectionOverdraft: AnyObject {
    var isOpen: Bool { get }
    func convertToRegularConnection()
}

/// The rules of one end of the tunnel, in the order in which a request meets them. One object per proxy; loop-confined.
/// A hook whose name is a verb acts. The others only answer.
package protocol RequestPhases: AnyObject {
    // MARK: 1. Connection

    /// A new connection begins like TLS, or TLS has to start on it. Returns how many of its first bytes were consumed,
    /// or nil if they are to be read as HTTP.
    func acceptTLS(from client: ClientConnection, firstBytes bytes: UnsafeRawBufferPointer) -> Int?

    /// The loop that should serve an HTTP/2 connection, of which these are the first bytes. nil if any can.
    func loop(forHTTP2 bytes: UnsafeRawBufferPointer, on proxy: HTTPProxy) -> Int?
    func overdraft(of connection: Connection) -> (any ConnectionOverdraft)?

    // MARK: 2. Head

    /// Settles what a request is for. Called inside didRead, before the body is read, and again if the head is read
    /// again.
    func resolve(_ head: RequestHead, from client: ClientConnection) -> Destination
    /// Takes over the connection of an agent, with its head unread.
    func openTunnel(on connection: Connection)

    // MARK: 3. After the policies

    /// Refuses the first request of a connection that came beyond the limit and cannot stay.
    func applyFairShare(to client: ClientConnection, destination: Destination) -> Destination
    /// The error to show if a request is refused.
    func visibleError(_ error: ProxyError, for head: RequestHead) -> ProxyError
    /// Takes over the connection of a member or a forward that opens a yamux session.
    func openSession(for client: ClientConnection, head: RequestHead) -> SessionOpening

    // MARK: 4. Upstream

    /// Completes the changes to the head before it is forwarded.
    func complete(_ rewrite: inout RequestRewrite, for client: ClientConnection)
    var endpointOwners: EndpointOwners? { get }
    func agent(behind tunnel: TunnelID) -> (any UpstreamAgent)?
    /// Writes the part of the head that only another node gets: `x-piko-...` fields.
    func writeFields(of request: ProxyRequest, forNode node: String, to writer: HeadWriter)
    func upstreamTakesEarlyBytes(of client: ClientConnection) -> Bool

    // MARK: 5. Response

    /// An agent has accepted the stream of a TCP client: answers the client and joins both.
    func join(_ client: ClientConnection)
    /// The loops of this process that have tunnels for the request, for a node that asks.
    func loops(for request: ProxyRequest) -> [Int]
    /// An agent could not reach its service for the client, or the service has broken off.
    func recordServiceFailure(of client: ClientConnection)
    /// The text of an error response.
    func text(of error: ProxyError) -> StaticString
    /// Adds to an error response what this process knows about the mistake.
    func explain(_ response: inout LocalResponse, of error: ProxyError, to client: ClientConnection)

    // MARK: 6. Record

    func record(_ outcome: ClientOutcome, of client: ClientConnection)
    /// A client may not do what it wanted.
    func recordDenial(of client: ClientConnection, error: StaticString, fault: TokenFault?)
    /// A request that has a line in an agent's audit log has ended.
    func endSession(of client: ClientConnection, error: StaticString?)
    /// Whether an endpoint without an agent had one lately.
    func wasServed(_ endpoint: String) -> Bool
}
