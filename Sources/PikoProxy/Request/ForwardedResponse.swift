// SPDX-License-Identifier: MIT
// Passes an upstream's response on to a client: rewrites its head, and chooses the framing of its body. Loop-confined.

import PikoCore
import PikoEngine

/// The response whose head is in `proxy.responseHead`, during the call that has read that head. The request and the
/// upstream are `inout` throughout, because that spares a copy of each.
struct ForwardedResponse {
    /// Maximum bytes of a response body that is written together with its head.
    private static let inlineLimit: UInt64 = 16 * 1024

    /// The bytes behind the head.
    var body = UnsafeRawBufferPointer(start: nil, count: 0)
    /// How many bytes of the call were consumed, with the head.
    var taken = 0
    /// The length of a small body that has arrived completely, and was written with the head; nil if it needs a flow.
    private var inlineLength: Int?
    private var framing = FlowFraming.none

    static func writeInterim(
        to client: Connection, for request: inout ProxyRequest, from upstream: inout UpstreamLeg, in proxy: HTTPProxy
    ) {
        proxy.writer.clear()
        let rewrite = makeRewrite(for: request, from: upstream, in: proxy)
        proxy.responseHead.write(rewrite, changes(by: proxy.settings.view, for: request, in: proxy), to: proxy.writer)
        client.write(proxy.writer.bytes)
    }

    /// Writes the head, and a small body, to `proxy.writer`.
    mutating func compose(
        for request: inout ProxyRequest, of kind: ClientKind, from upstream: inout UpstreamLeg, closes: Bool,
        in proxy: HTTPProxy
    ) {
        let response = upstream.response
        let view = Self.makeView(of: response, for: &request, in: proxy)
        request.message.release(to: proxy)
        if request.record.line != nil { request.record.answeredAt = EventLoop.nanoseconds }

        var rewrite = Self.makeRewrite(for: request, from: upstream, in: proxy)
        // Over HTTP/2, any 2xx would tell the client that its WebSocket is open (RFC 8441 5).
        if kind == .http2Stream, request.traits.isUpgrade, response.status / 100 == 2 {
            rewrite.status = ProxyError.badResponse.status
        }
        request.record.status = rewrite.status ?? response.status
        rewrite.connection = response.isUpgrade ? .implied : request.connectionOption(closes: closes)
        rewrite.keepsNoLength = kind != .direct
        if let home = upstream.home { rewrite.lines = home.makeSetCookieLines(updating: request.stickyAgents) }
        if !response.hasDate, response.status >= 200 {
            let date = proxy.date.text(at: Int64(WallTime.now.wholeUnixSeconds))
            rewrite.lines += "date: \(String(decoding: date, as: UTF8.self))\r\n"
        }

        framing = FlowFraming(response.framing)
        if response.framing == .chunked, request.traits.version == .http10 {
            framing = .dechunked
            rewrite.removesChunks = true
        } else if response.framing == .untilClose, request.traits.version == .http11,
            !kind.isStream || request.exchange.isUploading
        {
            // Only a reset would show that this body is truncated, and proxies such as HAProxy do not pass a reset on.
            // A stream has its own signal for that, but its end would also end the upload.
            framing = .untilEndInChunks
            rewrite.lines += "transfer-encoding: chunked\r\n"
        }

        if request.isForwarded {
            // A node on a connection of its own learns which loops have the endpoint's tunnels.
            if request.traits.hasTrail, kind == .peer, upstream.tunnel != nil, !response.isUpgrade {
                rewrite.loops = proxy.phases.loops(for: request)
            }
            // The client's node has it in its log and in the list of what is wrong.
            if let cause = upstream.cause(in: proxy.responseHead) { rewrite.lines += "x-piko-cause: \(cause.text)\r\n" }
        }
        if response.isUpgrade, request.tcp != nil {
            request.isResumable = HandshakeResponse(proxy.responseHead.fields).listener != nil
        }

        let writer = proxy.writer
        writer.clear()
        proxy.responseHead.write(rewrite, Self.changes(by: view, for: request, in: proxy), to: writer)
        switch response.framing {
        case .empty: inlineLength = response.isUpgrade ? nil : 0
        case .length(let length) where length <= Self.inlineLimit && length <= UInt64(body.count):
            inlineLength = length > 0 && upstream.pool?.bandwidth?.isLimited == true ? nil : Int(length)
        default: inlineLength = nil
        }
        if let inlineLength { writer.append(verbatim: UnsafeRawBufferPointer(rebasing: body[..<inlineLength])) }
    }

    /// Sends what `compose` has written.
    func send(to client: Connection, isUpgradedEarly: Bool, from upstream: inout UpstreamLeg, in proxy: HTTPProxy) {
        if inlineLength == nil, client.isRecorded, proxy.responseHead.startsEvents { client.enableMessageTimestamps() }
        if isUpgradedEarly { client.writeMessageHeader(count: proxy.writer.count) }
        client.write(proxy.writer.bytes, more: inlineLength == nil && !upstream.response.isUpgrade)
        // A head never waits for the limit, or the wait would count against the timeouts for a response.
        upstream.pool?.bandwidth?.charge(proxy.writer.count)
    }

    /// Consumes the body if it was written with the head. Returns false if it needs a flow.
    mutating func takeInlineBody(record: inout ExchangeRecord, from upstream: inout UpstreamLeg) -> Bool {
        guard let inlineLength else { return false }
        taken += inlineLength
        record.responseBytes += UInt64(inlineLength)
        if body.count > inlineLength { upstream.noteExcess() }
        return true
    }

    func startDownload(
        to client: Connection, for request: inout ProxyRequest, from upstream: inout UpstreamLeg,
        handler: any FlowHandler, in proxy: HTTPProxy
    ) -> Flow? {
        if !request.exchange.showsBreak { client.resetIfKilled() }
        let changes = framing == .chunked ? Self.changes(by: proxy.settings.view, for: request, in: proxy) : nil
        guard let connection = upstream.connection,
            let flow = Flow.start(
                from: connection, to: client, framing: framing, isLenient: true, keepOpen: true,
                editTrailer: changes?.edit(trailer:), tag: BodyFlows.downloadTag, handler: handler)
        else { return nil }
        flow.limit(with: upstream.pool?.bandwidth)
        if body.isEmpty { connection.askForMore() }
        return flow
    }

    /// What changes in the response for the client. A service that knows the client's host may still add the port or
    /// the scheme of its own connection to an address.
    private static func makeView(of response: ResponseTraits, for request: inout ProxyRequest, in proxy: HTTPProxy)
        -> ServiceView?
    {
        if let view = proxy.settings.view { return view }
        guard response.status / 100 == 3 || response.status == 201 || response.status == 401,
            let view = proxy.settings.addressView
        else { return nil }
        if request.clientOrigin == nil {
            request.clientOrigin = request.message.parseHead(limits: proxy.settings.headLimits).map { ClientOrigin($0) }
        }
        return view
    }

    /// What a listener changes in a response, in its interim heads and in its trailers.
    @inline(__always)
    private static func changes(by view: ServiceView?, for request: ProxyRequest, in proxy: HTTPProxy) -> HeaderChanges?
    {
        guard let view, let client = request.clientOrigin else { return nil }
        return view.response(to: client) { proxy.serviceDemandsTLS = true }
    }

    /// The changes that keep an ingress from using a response for other clients. Interim heads need them too: older
    /// versions of nginx take one for the final head.
    @inline(__always)
    private static func makeRewrite(for request: ProxyRequest, from upstream: UpstreamLeg, in proxy: HTTPProxy)
        -> ResponseRewrite
    {
        var rewrite = ResponseRewrite()
        rewrite.answersUpgrade = request.traits.isUpgrade
        rewrite.caching = request.resolution.caching

        // Even at a public path, credentials open a TCP service and pass an agent's `allow` list, and a login sends the
        // user's name to the service.
        let restricted = request.resolution.cachingWithCredentials
        if restricted != rewrite.caching,
            upstream.isRaw || request.checked?.grant?.identity != nil
                || upstream.agent(in: proxy)?.needsCredentials == true
        {
            rewrite.caching = restricted
        }
        return rewrite
    }
}
