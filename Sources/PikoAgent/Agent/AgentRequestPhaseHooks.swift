// SPDX-License-Identifier: MIT
// What an agent does with the requests of its tunnels. One object per HTTP listener and loop; loop-confined.

import PikoCore
import PikoEngine
import PikoProxy

/// An agent forwards the requests of its tunnels to its service.
final class AgentRequestPhaseHooks: RequestPhases {
    private let pathPrefix: UnsafeRawBufferPointer
    /// The listener's audit log; nil if this object serves health checks, which are not audited.
    var sessions: ListenerAuditLog?
    /// Writes requests to the audit log; nil if the listener's requests are not audited.
    var audit: RequestAuditLogger?
    var outages: OutageMonitor?
    /// Called with each redirect of the service.
    var onRedirect: (ClientConnection) -> Void = { _ in }

    /// - Parameter pathPrefix: prepended to the path of every request. Empty, or with a leading slash and without a
    ///   trailing one.
    init(pathPrefix: String) {
        let bytes = UnsafeMutableRawBufferPointer.allocate(byteCount: pathPrefix.utf8.count, alignment: 1)
        bytes.copyBytes(from: pathPrefix.utf8)
        self.pathPrefix = UnsafeRawBufferPointer(bytes)
    }

    deinit { pathPrefix.deallocate() }

    func acceptTLS(from client: ClientConnection, firstBytes bytes: UnsafeRawBufferPointer) -> Int? { nil }

    func resolve(_ head: RequestHead, from client: ClientConnection) -> Destination {
        client.request.id = RequestID.read(head.fields) ?? ""
        if client.namesCaller, let caller = head.fields.value(of: .xPikoCaller) {
            client.request.user = StreamAuditHeader.decodeCaller(caller) ?? ""
        }
        if let progress = head.fields.value(of: .xPikoSearch) {
            client.request.search.receiveDeliveries(SearchProgress(fieldValue: progress).deliveries)
        }
        if client.downstream.isRecorded, head.traits.method == .get, StaticAsset.hasAssetExtension(head.pathAndQuery) {
            client.downstream.markRecordAsStaticAsset()
        }
        return head.traits.method == .connect ? .nowhere(.unsupportedMethod) : .site
    }

    func openSession(for client: ClientConnection, head: RequestHead) -> SessionOpening { .refused(.notFound) }
    func upstreamTakesEarlyBytes(of client: ClientConnection) -> Bool { false }
    func applyFairShare(to client: ClientConnection, destination: Destination) -> Destination { destination }
    func openTunnel(on connection: Connection) {}
    func join(_ client: ClientConnection) {}
    func visibleError(_ error: ProxyError, for head: RequestHead) -> ProxyError { error }
    func explain(_ response: inout LocalResponse, of error: ProxyError, to client: ClientConnection) {}
    func recordServiceFailure(of client: ClientConnection) {}

    func recordDenial(of client: ClientConnection, error: StaticString, fault: TokenFault?) {
        audit?.recordRefusal(of: client, error: error)
    }

    func agent(behind tunnel: TunnelID) -> (any UpstreamAgent)? { nil }
    func overdraft(of connection: Connection) -> (any ConnectionOverdraft)? { nil }
    func endSession(of client: ClientConnection, error: StaticString?) {
        sessions?.endRequest(of: client, error: error)
    }

    func record(_ outcome: ClientOutcome, of client: ClientConnection) {
        switch outcome {
        case .answered(let status) where status / 100 == 3: onRedirect(client)
        case .broken: outages?.record(AgentError(.responseBroken))
        case .abandoned(let time)
        where time >= RequestOutcomeCounters.minTimeout && !client.request.exchange.isUploading:
            reportStalledResponse(to: client)
        case .rejected(let error, _, _) where error == .timeout: reportStalledResponse(to: client)
        default: break
        }
    }

    /// The node could not distinguish that from a slow tunnel. A stalled dial is reported by `reportStalledDial`.
    private func reportStalledResponse(to client: ClientConnection) {
        if client.request.record.openedAt > 0 { outages?.record(AgentError(.responseStalls)) }
    }

    func complete(_ rewrite: inout RequestRewrite, for client: ClientConnection) {
        audit?.logRequestStart(of: client)
        rewrite.marksForward = client.request.traits.claimsForward
        rewrite.keepsIdentity = true
        rewrite.pathPrefix = pathPrefix

        let stripped = client.proxy.settings.strippedPath
        if !stripped.isEmpty { rewrite.strippedPath = client.proxy.requestHead.prefixLength(ofRoute: stripped) }
        rewrite.removesNoLength = client.proxy.settings.speaksOnlyHTTP1
    }

    func writeFields(of request: ProxyRequest, forNode node: String, to writer: HeadWriter) {}
    var endpointOwners: EndpointOwners? { nil }
    func loops(for request: ProxyRequest) -> [Int] { [] }
    func loop(forHTTP2 bytes: UnsafeRawBufferPointer, on proxy: HTTPProxy) -> Int? { nil }
    func text(of error: ProxyError) -> StaticString { error.textOfAgent }
    func wasServed(_ endpoint: String) -> Bool { false }
}
