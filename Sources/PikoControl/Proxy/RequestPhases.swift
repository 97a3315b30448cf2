// SPDX-License-Identifier: MIT
// What a server and an agent do differently with a request. RequestPath.swift calls it and shows the whole way of a
// request.

import PikoCore
import PikoEngine

/// Where a request wants to go. The policies are asked before it gets there.
enum Destination {
    /// To an upstream of its site.
    case site
    /// A member opens a session. Each request in it is asked about, so the session itself is not.
    case session
    /// An agent opens a tunnel. It has tokens of its own.
    case tunnel
    case nowhere(ProxyError)
}

/// The rules of one end of the tunnel. One object per proxy; loop-confined.
protocol RequestPhases: AnyObject {
    /// Whether the clients are nodes, which open a stream for each request.
    var servesNodes: Bool { get }

    /// A new connection begins like TLS, or TLS has to start on it. Returns how many of its first bytes were consumed,
    /// or nil if they are to be read as HTTP.
    func greet(_ client: ClientConnection, _ bytes: UnsafeRawBufferPointer) -> Int?

    /// Settles what a request is for. Called inside didRead, before the body is read, and again if the head is read
    /// again.
    func destination(of head: RequestHead, from client: ClientConnection) -> Destination

    /// The first request of a connection has passed the policies, or not. Refuses it if the connection came beyond the
    /// limit and cannot stay.
    func share(_ client: ClientConnection, to destination: Destination) -> Destination

    /// Takes over the connection of a member that opens a session.
    func openSession(on connection: Connection, _ head: RequestHead) -> SessionOpening

    /// Takes over the connection of an agent, with its head unread.
    func openTunnel(on connection: Connection)

    /// An agent has accepted the stream of a TCP client: answers the client and joins both.
    func join(_ client: ClientConnection)

    /// The error to show if a request is refused.
    func reason(_ error: ProxyError, for head: RequestHead) -> ProxyError

    /// An agent could not reach its service for the client, or the service has broken off.
    func serviceDidFail(_ client: ClientConnection)

    /// A client may not do what it wanted.
    func refused(_ client: ClientConnection, _ error: StaticString)

    /// Completes the changes to the head before it is forwarded.
    func complete(_ rewrite: inout RequestRewrite, for client: ClientConnection)

    /// Writes the part of the head that only another node gets: `x-piko-...` fields.
    func writeFields(of client: ClientConnection, forNode node: String, to writer: HeadWriter)

    /// Returns the loops of this process that have tunnels of the endpoint, for a node that asks.
    func loops(of endpoint: String) -> [Int]

    /// Returns the loop that should serve an HTTP/2 connection, of which these are the first bytes. nil if any can.
    func loop(forHTTP2 bytes: UnsafeRawBufferPointer, on proxy: HTTPProxy) -> Int?

    /// Returns the text of an error response.
    func text(of error: ProxyError) -> StaticString

    /// Whether an endpoint without an agent had one lately.
    func wasServed(_ endpoint: String) -> Bool

    /// On a server: the tunnel of the client's upstream.
    func tunnel(of client: ClientConnection) -> ServerTunnel?

    /// On an agent: a request that has a line in the audit log has ended.
    func endSession(of client: ClientConnection, error: StaticString?)
}

/// An agent forwards the requests of its tunnels to its service.
final class AgentPhases: RequestPhases {
    private let pathPrefix: UnsafeRawBufferPointer
    /// nil for health checks.
    var sessions: ListenerSessions?
    /// nil while no request gets an audit line.
    var audit: RequestAudit?

    /// - Parameter pathPrefix: prepended to the path of every request. Empty, or with a leading slash and without a
    ///   trailing one.
    init(behind pathPrefix: String) {
        let bytes = UnsafeMutableRawBufferPointer.allocate(byteCount: pathPrefix.utf8.count, alignment: 1)
        bytes.copyBytes(from: pathPrefix.utf8)
        self.pathPrefix = UnsafeRawBufferPointer(bytes)
    }

    deinit { pathPrefix.deallocate() }

    var servesNodes: Bool { true }

    func greet(_ client: ClientConnection, _ bytes: UnsafeRawBufferPointer) -> Int? { nil }

    func destination(of head: RequestHead, from client: ClientConnection) -> Destination {
        client.request.id = RequestID.read(head.fields) ?? ""
        if client.namesCaller, let caller = head.fields.value(of: .xPikoCaller) {
            client.request.user = SessionHeader.caller(caller) ?? ""
        }
        if client.downstream.isRecorded, head.traits.method == .get, PageFile.isNamed(by: head.pathAndQuery) {
            client.downstream.recordFile()
        }
        return head.traits.method == .connect ? .nowhere(.unsupportedMethod) : .site
    }

    func openSession(on connection: Connection, _ head: RequestHead) -> SessionOpening { .refused(.notFound) }
    func share(_ client: ClientConnection, to destination: Destination) -> Destination { destination }
    func openTunnel(on connection: Connection) {}
    func join(_ client: ClientConnection) {}
    func reason(_ error: ProxyError, for head: RequestHead) -> ProxyError { error }
    func serviceDidFail(_ client: ClientConnection) {}
    func refused(_ client: ClientConnection, _ error: StaticString) { audit?.refused(client, error) }
    func tunnel(of client: ClientConnection) -> ServerTunnel? { nil }
    func endSession(of client: ClientConnection, error: StaticString?) { sessions?.end(request: client, error: error) }

    func complete(_ rewrite: inout RequestRewrite, for client: ClientConnection) {
        audit?.begin(client)
        rewrite.marksForward = client.request.traits.claimsForward
        rewrite.keepsIdentity = true
        rewrite.pathPrefix = pathPrefix
        let stripped = client.proxy.settings.strippedPath
        if !stripped.isEmpty { rewrite.strippedPath = client.proxy.requestHead.length(ofPathTo: stripped) }
        rewrite.removesNoLength = client.proxy.settings.speaksOnlyHTTP1
    }

    func writeFields(of client: ClientConnection, forNode node: String, to writer: HeadWriter) {}
    func loops(of endpoint: String) -> [Int] { [] }
    func loop(forHTTP2 bytes: UnsafeRawBufferPointer, on proxy: HTTPProxy) -> Int? { nil }
    func text(of error: ProxyError) -> StaticString { error.textOfAgent }
    func wasServed(_ endpoint: String) -> Bool { false }
}
