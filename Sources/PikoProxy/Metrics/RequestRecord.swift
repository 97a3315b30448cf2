// SPDX-License-Identifier: MIT
// Records a request in the access log and the metrics: the last phase of RequestPath.swift. Loop-confined.

import PikoCore
import PikoEngine
import PikoRuntime

/// What the access log and metrics record about a request.
package struct ExchangeRecord: Sendable {
    /// The unfinished line of the access log. Only one loop uses it at a time.
    nonisolated(unsafe) var line: AccessLogEntry?
    /// When the request began, by `EventLoop.nanoseconds`; 0 if nothing is recorded.
    var started: UInt64 = 0
    /// Counted as open in the endpoint's counters.
    var isOpen = false
    /// The upstream is a tunnel of this node, so this node counts the bytes.
    var isMetered = false
    /// Whether the proxy has told the previous node to try another upstream.
    var isRefusal = false
    var meter = UsageMeter()
    /// The counters of the tunnel's tenant, in which the request counts as open. Only one loop uses them at a time.
    nonisolated(unsafe) var tenant: TenantCounters?
    package var requestBytes: UInt64 = 0
    var requestHeadBytes: UInt64 = 0
    package var responseBytes: UInt64 = 0
    package var status: UInt16 = 0
    /// The node that answered or was tried last; nil for a tunnel of this node or a service.
    var node: String?
    /// The address of the agent that answered or was tried last, if it has a tunnel to this node.
    var agent: String?
    /// When the last upstream was connected, and when its response head arrived, on the clock of `started`; 0 if unset.
    package var openedAt: UInt64 = 0
    var answeredAt: UInt64 = 0
    /// Whether the response has a Content-Length.
    var hasLength = false
    /// The error that the proxy sent instead of a response; nil if it sent none.
    package var failure: StaticString?
    /// The detailed cause of a failure to reach the service; nil if there was no failure, or if its cause is unknown.
    package var cause: StaticString?
    /// The tunnel that was tried last, unless its failure is counted already.
    package var tunnel: TunnelID?
    /// On an agent: the request's session in the audit log.
    package var session: AuditSession?
}

extension ClientConnection {
    func startRecording(_ head: RequestHead) {
        guard startTimingIfEnabled(), let log = proxy.accessLog, log.isEnabled else { return }
        var endpoint = request.endpoint
        request.record.line = endpoint.withUTF8 { endpoint in
            let line = AccessRequest(
                method: head.method, target: head.targetAsSent, host: head.host ?? Self.noBytes,
                endpoint: endpoint.isEmpty ? head.endpoint ?? Self.noBytes : UnsafeRawBufferPointer(endpoint),
                minorVersion: head.traits.version == .http11 ? 1 : 0)
            return beginAccessLogEntry(line, in: log) { visitHeaderFields(head.fields, with: $0) }
        }
    }

    /// Begins a line of the access log.
    func beginAccessLogEntry(_ line: AccessRequest, in log: AccessLog, visitFields: (AccessLog.Visit) -> Void)
        -> AccessLogEntry?
    {
        var line = line
        line.id = request.id
        line.user = request.user

        guard kind.isExternal, let host = request.client.host else { return log.begin(line, visitFields: visitFields) }
        if request.hasHead, host == peer.socket.map({ NumericAddress($0) }) {
            line.client = peer.text  // formatted only once per connection
            return log.begin(line, visitFields: visitFields)
        }

        let client = SocketAddress(host)
        return withUnsafeTemporaryAllocation(byteCount: 64, alignment: 1) { text in
            line.client = UnsafeRawBufferPointer(rebasing: text[..<client.writeHost(into: text)])
            return log.begin(line, visitFields: visitFields)
        }
    }

    /// Starts the record of a refused head. Only a well-formed request line is logged.
    func startRecording(refused bytes: UnsafeRawBufferPointer) {
        let line = RequestLine(bytes)
        request.traits = RequestTraits()
        request.traits.method = line?.known ?? .other
        request.record = ExchangeRecord()
        request.record.requestHeadBytes = UInt64(bytes.count)

        guard startTimingIfEnabled(), let log = proxy.accessLog else { return }
        let refused = AccessRequest(
            method: line?.method ?? Self.noBytes, target: line?.target ?? Self.noBytes, host: Self.noBytes,
            endpoint: Self.noBytes, minorVersion: line?.version == .http10 ? 0 : 1)
        request.record.line = log.begin(refused) { _ in }
    }

    private static var noBytes: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: nil, count: 0) }

    /// Returns false if neither metrics nor the access log are enabled.
    func startTimingIfEnabled() -> Bool {
        guard proxy.metrics != nil || proxy.accessLog != nil else { return false }
        request.record.started = EventLoop.nanoseconds
        proxy.metrics?.began()
        return true
    }

    /// Attaches the endpoint's counters to the request. Counts the request as open only if this node has the tunnel.
    func incrementOpenRequests() {
        guard !request.record.isOpen, let endpoints = proxy.metrics?.endpoints else { return }
        let counters = request.counters ?? endpoints.counters(of: request.endpoint, exists: true)
        request.counters = counters
        guard request.record.isMetered else { return }
        request.record.isOpen = true
        counters.open += 1
    }

    package func decrementOpenRequests() {
        if request.record.tenant != nil { setCountedTenant(nil) }
        guard request.record.isOpen else { return }
        request.record.isOpen = false
        request.counters?.open -= 1
    }

    /// Whether the response that is being recorded sends the client to the service's own address.
    package var isRedirectedToService: Bool {
        guard let view = proxy.settings.addressView, let origin = request.clientOrigin else { return false }
        return view.exposesServiceAddress(in: proxy.responseHead, to: origin)
    }

    func recordResponse(_ response: ResponseTraits) {
        proxy.phases.record(.answered(status: response.status), of: self)
        request.record.tenant?.requests &+= 1
        if case .length = response.framing { request.record.hasLength = true }
        if let entry = request.record.line {
            proxy.accessLog?.respond(entry) { visitHeaderFields(proxy.responseHead.fields, with: $0) }
        }
    }

    private func visitHeaderFields(_ fields: HeadFields, with visitor: AccessLog.Visit) {
        for index in 0..<fields.count {
            let field = fields[index]
            visitor(field.name, field.value)
        }
    }

    /// A response without a length that lasts this long is probably an event stream, which ends with its service.
    private static let minStreamTime: TimeAmount = .seconds(5)

    private func recordIncompleteExchange(_ outcome: ExchangeOutcome, after time: TimeAmount) {
        let status = request.record.status
        if outcome == .clientGone, status == 0 { return proxy.phases.record(.abandoned(after: time), of: self) }

        let isCut = outcome == .truncated && (request.record.hasLength || time < Self.minStreamTime)
        guard status < 500, isCut || outcome == .badResponseBody else { return }
        proxy.phases.record(.broken(cause: outcome.text), of: self)
    }

    func finishRecording(_ outcome: ExchangeOutcome) {
        if request.record.session != nil { proxy.phases.endSession(of: self, error: outcome.text) }
        let started = request.record.started
        guard started > 0 else { return }
        request.record.started = 0
        let nanoseconds = EventLoop.nanoseconds &- started

        proxy.metrics?.ended(
            status: Int(request.record.status), method: request.traits.method, nanoseconds: nanoseconds,
            requestBytes: request.record.requestHeadBytes + request.record.requestBytes,
            responseBytes: request.record.responseBytes)
        if let fault = outcome.fault { proxy.metrics?.count(fault) }

        // Do not create counters for endpoints that were never served, because any client can invent names.
        if let counters = request.counters
            ?? proxy.metrics?.endpoints?.counters(
                of: request.endpoint, exists: proxy.phases.wasServed(request.endpoint))
        {
            let isCountedByPeer =
                request.record.isRefusal || request.record.node != nil && request.record.failure == nil
            // A response without a length may be an event stream, for which an early end is normal.
            let isBroken = outcome == .badResponseBody || outcome == .truncated && request.record.hasLength
            addTransferredBytes(into: counters)
            counters.ended(
                status: request.record.status, nanoseconds: nanoseconds, isPassedOn: request.isForwarded,
                isCountedByPeer: isCountedByPeer, isBroken: isBroken)
        }

        if outcome != .complete { recordIncompleteExchange(outcome, after: .milliseconds(nanoseconds / 1_000_000)) }
        decrementOpenRequests()

        guard let entry = request.record.line else { return }
        request.record.line = nil
        let record = request.record
        proxy.accessLog?.end(
            entry,
            AccessOutcome(
                status: Int(record.status), nanoseconds: nanoseconds,
                connecting: record.openedAt > 0 ? record.openedAt &- started : nil,
                firstByte: record.answeredAt > 0 ? record.answeredAt &- started : nil,
                requestBytes: record.requestBytes, responseBytes: record.responseBytes, node: record.node,
                agent: record.agent, error: record.failure ?? outcome.text, cause: record.cause))
    }
}

extension ClientConnection {
    /// Makes the request count as open for this tenant, and no longer for the previous one.
    func setCountedTenant(_ tenant: TenantCounters?) {
        request.record.tenant?.decrementOpen()
        request.record.tenant = tenant
        tenant?.incrementOpen()
    }

    @inline(__always)
    package func addTransferredBytes(into counters: EndpointCounters?) {
        guard request.record.isMetered, !request.record.isRefusal else { return }
        let received = request.record.requestBytes &+ (flows.upload?.bytes ?? 0)
        let sent = request.record.responseBytes &+ (flows.download?.bytes ?? 0)
        let tenant = request.record.tenant
        request.record.meter.updateTotals(received: received, sent: sent, endpoint: counters, tenant: tenant)
    }
}

extension ExchangeOutcome {
    /// The error text for the access log; nil if the exchange ended normally.
    fileprivate var text: StaticString? {
        switch self {
        case .complete, .failed: nil
        case .clientGone, .cutShort: "client closed"
        case .badBody: "malformed request body"
        case .upstreamGone, .truncated: "upstream closed early"
        case .badResponseBody: "malformed response body"
        case .overdue: "time limit passed"
        case .expired: "token expired"
        case .shed: "too many connections"
        }
    }

    /// The fault to count; nil if there is none, or if the response status already shows it.
    fileprivate var fault: ProxyFault? {
        switch self {
        case .complete, .failed, .clientGone, .upstreamGone, .expired, .shed: nil
        case .cutShort: .requestTruncated
        case .badBody: .requestMalformed
        case .truncated: .responseTruncated
        case .badResponseBody: .responseMalformed
        case .overdue: .overdue
        }
    }
}
