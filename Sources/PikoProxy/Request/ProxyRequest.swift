// SPDX-License-Identifier: MIT
// Everything that belongs to one request. Declare new state of a request here and nowhere else: it is reset when the
// request ends, and it moves with the client's connection to another loop.

import PikoCore
import PikoEngine
import PikoTokens

/// One request on its way through the proxy.
package struct ProxyRequest: Sendable {
    /// Decides what happens next.
    package var exchange = HTTPExchange(RequestTraits(), body: .whole, mayKeepClient: false)
    package var traits = RequestTraits()
    /// The value of Origin, for error responses. Empty if there is none.
    private(set) var origin = ""
    /// The value of `x-request-id`, passed on or created. Empty if a node of Go Piko sent none.
    package var id = ""

    // Admission
    /// Another node forwarded the request, and has added the forwarding headers.
    package var isForwarded = false
    /// The token that admitted the request, or one for another node.
    package var checked: CheckedToken?
    /// Unknown on an agent.
    package var client = ClientAddress.unknown
    /// The account of the client's login, or the subject of its token; empty if unknown.
    package var user = ""
    /// A browser asks without a login whether a page may send a request (CORS), and `preflight` of a rule permits that.
    var isPreflight = false

    // Site
    /// What the request is for, and who may send it. Set it with `use`.
    package private(set) var resolution = ResolvedRequest()
    /// nil if the client only asks, and for HTTP requests.
    package var tcp: TCPClientHandshake?
    /// The client itself speaks HTTP; false for those of PlainClient.swift.
    package var hasHead = true
    /// The forward has got a 101 before the final response (DialHeartbeat.swift).
    package var isUpgradedEarly = false
    /// The counters of the endpoint on this loop, once they were needed.
    package nonisolated(unsafe) var counters: EndpointCounters?
    /// Only tunnels of this node may serve the request, because another node has forwarded it.
    package var localOnly = false
    /// The first X-Forwarded-For as sent, if the client logs in or has logged in (`UpstreamPin`).
    var forwardedFor: [UInt8] = []
    /// The nodes that the request has passed, as its sender claims. Empty if it may not be forwarded again.
    package var trail: [UInt8] = []
    /// Decides where the request goes next.
    package var search = UpstreamSearch()
    /// The agents that have answered the client before. One of them is preferred.
    package var stickyAgents: [StickyAgentID] = []
    /// The request has come from another loop. A stream then passes through a socket pair.
    package var hasChangedLoop = false
    /// A TCP connection that its forward continues through another node if this one ends it.
    var isResumable = false
    /// The request gets a new connection to the service, which closes after it.
    var isIsolated = false

    // The message
    var message = BufferedMessage()
    /// When the last byte arrived, by the loop's clock.
    var completedAt: Deadline = .distantPast
    /// How to write redirects in the client's terms; nil if nothing is rewritten.
    var clientOrigin: ClientOrigin?

    var deadlines = RequestDeadlines()
    package var record = ExchangeRecord()

    /// When the connection ends because of its token; `.distantFuture`: never.
    var tokenEnd: WallTime { checked?.grant?.disconnect ?? .distantFuture }

    // Not for other modules: there, a getter is not inlined, and the caller copies the whole request to call it.
    var site: Site { resolution.site }
    /// What the client sends to the site, or asks whether it could.
    var carries: ServiceProtocol { resolution.speaks }
    /// Empty on an agent.
    var endpoint: String { site.endpoint }
    /// Only the node that the forward has dialled sends heartbeats. If a peer sent the early 101, the dialled node
    /// could no longer retry with another peer.
    var sendsHeartbeats: Bool { tcp?.takesHeartbeats == true && !isForwarded }

    /// Resets everything but the token, the site and the origin, which the next request on the connection often
    /// repeats.
    mutating func reset() {
        var next = ProxyRequest()
        next.resolution = ResolvedRequest(unresolved: site)
        swap(&next.counters, &counters)
        swap(&next.checked, &checked)
        swap(&next.origin, &origin)
        swap(&self, &next)
    }

    /// Maximum bytes of an origin. No browser sends a longer one.
    private static let longestOrigin = 512

    /// Sets the traits and the origin of a head. If the origin is the same as before, this needs no allocation.
    mutating func take(_ head: RequestHead) {
        traits = head.traits
        guard traits.hasOrigin, let value = head.fields.value(of: .origin), value.count <= Self.longestOrigin else {
            origin = ""
            return
        }
        if !origin.utf8.elementsEqual(value) { origin = String(decoding: value, as: UTF8.self) }
    }

    /// How long a request may outlive its token. Short ones never need to look at the clock.
    private static let tokenGrace: TimeAmount = .seconds(1)

    /// Makes the exchange and its deadlines. Returns how many of the bytes behind the head are a buffered body.
    mutating func begin(
        headLength count: Int, behind: Int, of kind: ClientKind, mayKeepClient: Bool, in proxy: HTTPProxy
    ) -> Int {
        var body = RequestBody.whole
        var buffered = 0
        if RequestBody.isStreamed(traits.framing) {
            body = .streamed
        } else if case .length(let length) = traits.framing {
            buffered = min(Int(length), behind)
            message.bodyToCome = length - UInt64(buffered)
            body = message.bodyToCome == 0 ? .whole : .held
        }

        // The peer of a stream has announced that it ends with this request, so the response need not repeat it.
        let knowsEnd = kind.isStream && traits.version == .http11 && !traits.keepAlive
        // If the request is refused, early bytes behind it must not be read as the next one.
        let isOnlyRequest = kind == .forwardStream || tcp?.agentForEarlyBytes != nil
        exchange = HTTPExchange(
            traits, body: body, mayKeepClient: mayKeepClient && !proxy.isDraining && hasHead && !isOnlyRequest,
            clientKnowsEnd: knowsEnd)
        record.requestHeadBytes = UInt64(count)
        record.requestBytes = UInt64(buffered)

        let now = proxy.loop.now
        completedAt = now
        let (readTimeout, writeTimeout) = (proxy.settings.readTimeout, proxy.settings.writeTimeout)
        if readTimeout > .zero, exchange.isUploading { deadlines.read = now + readTimeout }
        if writeTimeout > .zero { deadlines.write = now + writeTimeout }
        if tokenEnd < .distantFuture { deadlines.token = now + Self.tokenGrace }
        return buffered
    }

    package mutating func use(_ resolution: consuming ResolvedRequest) {
        if resolution.site !== site { counters = nil }
        self.resolution = resolution
    }

    mutating func excludeTCPServices(_ reason: TunnelFilter.TCPExclusionReason) {
        resolution.excludeTCPServices(reason)
    }

    func connectionOption(closes: Bool) -> ConnectionOption {
        closes ? .close : (traits.version == .http10 ? .keepAlive : .implied)
    }

    package mutating func stopCountingAsOpen() {
        if record.tenant != nil { record.count(for: nil) }
        guard record.isOpen else { return }
        record.isOpen = false
        counters?.open -= 1
    }

    mutating func handle(_ event: ExchangeEvent) -> Directives { exchange.handle(event, search: &search) }
}

/// A request as it is sent, for as long as it may be sent again.
struct BufferedMessage: Sendable {
    /// The rewritten head, followed by the buffered part of the body. nil when the request cannot be sent again. Only
    /// one loop uses it at a time.
    nonisolated(unsafe) var writer: HeadWriter?
    /// The part from the Connection line to the end of the head. A node gets another version of it than a tunnel.
    var hopPart = 0..<0
    /// Bytes of a buffered body that have not arrived yet.
    var bodyToCome: UInt64 = 0

    /// The rewritten head, parsed again; nil if the buffer has been released.
    func parseHead(limits: HeadLimits) -> RequestHead? {
        guard let writer else { return nil }
        let head = RequestHead(limits: limits)
        return head.parse(UnsafeRawBufferPointer(rebasing: writer.bytes[..<hopPart.upperBound])) == nil ? head : nil
    }

    mutating func release(to proxy: HTTPProxy) {
        if let writer = writer.take() { proxy.recycle(writer) }
    }
}

/// The timeouts of a whole request, by the clock that all loops share.
struct RequestDeadlines: Sendable {
    var read = Deadline.distantFuture
    var write = Deadline.distantFuture
    /// When to look whether the token has expired.
    var token = Deadline.distantFuture
    /// When a queued request selects again, unless it is woken before.
    var queue = Deadline.distantFuture
}

/// A client's connection that arrives from another loop.
package struct ClientArrival: Sendable {
    var request: ProxyRequest
    /// If false, the request's head is among the connection's bytes and is read again.
    var isRead: Bool
    var client: KnownClient
    /// When the request times out without a response.
    var deadline: Deadline
}
