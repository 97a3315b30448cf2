// SPDX-License-Identifier: MIT
// The state machine of one proxied request and its response: it takes events and returns directives. It decides about
// early responses, and what a broken connection means for the other side; `UpstreamSearch` decides about retries. It
// has no sockets, clock or heap allocation, never sees the transferred bytes, and may be used on any thread.

/// How much of a request's body the proxy has buffered.
public enum RequestBody: UInt8, Sendable {
    /// There is no body, or all of it is buffered: the request can be sent again.
    case whole
    /// The body is buffered, up to a limit, while it is forwarded: the request can be sent again.
    case held
    /// The body is forwarded without being kept: the request cannot be sent again.
    case streamed

    /// Maximum length of a body that is buffered while it is forwarded, so that the request can be sent again.
    public static let bufferLimit: UInt64 = 64 * 1024

    /// Whether a body with this framing is too long to be buffered, or of unknown length.
    @inlinable
    public static func isStreamed(_ framing: BodyFraming) -> Bool {
        if case .length(let length) = framing { return length > bufferLimit }
        return framing != .empty
    }
}

/// The state of one request. The caller passes in every event in order, and carries out the returned directives in
/// order.
///
/// The exchange sends the client at most one final response head. It returns `finish` exactly once, as its last
/// directive, and ignores all later events.
public struct HTTPExchange: Sendable {
    public enum Phase: UInt8, Sendable {
        /// Waiting for an upstream.
        case selecting
        /// The request was sent to an upstream, which has not sent its final head yet.
        case waiting
        /// The final head was sent to the client; the response's body is being forwarded.
        case responding
        /// The response is complete. The rest of the request's body is still being forwarded, because the service may
        /// want it.
        case finishing
        /// The protocol was upgraded; raw bytes are forwarded in both directions.
        case upgraded
        case over
    }

    private enum Upload: UInt8 { case complete, held, unsent, flowing, broken }

    /// Maximum number of heads in one response, including interim ones. It stops services that send interim heads
    /// endlessly.
    static let maxHeads = 100

    public private(set) var phase = Phase.selecting
    private let request: RequestTraits
    private var mayKeepClient: Bool
    private let clientKnowsEnd: Bool
    private var upload: Upload
    /// Whether all of the request's body is or will be buffered. A streamed body cannot be sent again, even after it is
    /// complete.
    public let isBuffered: Bool
    private var isLastUpstream = false
    private var isConfirmed = false
    /// Number of response heads so far, including interim ones. The request is not retried after the first.
    private var heads = 0
    private var sawContinue = false
    /// Whether the service keeps reading the request's body after its response.
    private var canFinishUpload = false
    /// Whether the response tells the client that its body is accepted.
    private var isAccepted: Bool = false
    private var stalledSeconds: UInt8 = 0
    private var isReusable = false
    /// Whether the client's connection stays open after the response.
    public private(set) var keepsClient = false
    /// The client is logged in on the upstream's connection, so it has to log in again if that connection closes. Its
    /// own connection then closes too, as it would without a proxy.
    public var endsWithUpstream = false
    private var hasDownloaded = false
    /// Whether a client can see from the response's framing that the response is incomplete.
    public private(set) var showsBreak = false

    /// - Parameters:
    ///   - mayKeepClient: whether this process allows the client's connection to stay open after this request.
    ///   - clientKnowsEnd: whether the client itself asked for the connection to close. `Connection: close` is then
    ///     sent only if there is another reason to close.
    public init(_ request: RequestTraits, body: RequestBody, mayKeepClient: Bool, clientKnowsEnd: Bool = false) {
        self.request = request
        self.mayKeepClient = mayKeepClient
        self.clientKnowsEnd = clientKnowsEnd
        isBuffered = body != .streamed
        upload = body == .whole ? .complete : (body == .held ? .held : .unsent)
    }

    /// Whether the request's body is not completely forwarded yet.
    public var isUploading: Bool { upload == .held || upload == .flowing || upload == .unsent }

    /// Whether the request can be sent again even if a service may have acted on it.
    public var isRepeatable: Bool { isBuffered && request.method.isIdempotent }

    /// Whether the client waits for 100 (Continue) before it sends the body, and has not received it yet.
    public var awaitsContinue: Bool { request.expectsContinue && !sawContinue }

    /// For a client that sends its body without 100 (Continue), as curl does after a second.
    public mutating func stopAwaitingContinue() { sawContinue = true }

    /// Makes the client's connection close after this request.
    public mutating func stopKeepingClient() { mayKeepClient = false }

    /// Returns the first directives.
    public func begin() -> Directives {
        isUploading ? Directives(.startClock, .watchUpload, .select) : Directives(.startClock, .select)
    }

    /// Returns the directives that follow from an event.
    public mutating func handle(_ event: ExchangeEvent, search: inout UpstreamSearch) -> Directives {
        if phase == .over { return Directives() }
        switch event {
        case .upstreamOpened(let confirmed, let isLast): return upstreamOpened(confirmed, isLast)
        case .upstreamConfirmed:
            isConfirmed = true
            return Directives()
        case .refused(let error):
            return phase == .selecting ? fail(search.errorForClient(error), search: &search) : Directives()
        case .dialFailed(let error): return phase == .selecting ? dialFailed(error, search: &search) : Directives()
        case .upstreamDeclined(let error): return phase == .waiting ? lost(error, search: &search) : Directives()
        case .uploadUntouched: return takeBackUpload()
        case .upstreamClosed: return upstreamClosed(search: &search)
        case .serviceEnded: return serviceEnded(search: &search)
        case .upstreamSilent: return upstreamSilent(search: &search)
        case .peerSilent(let isSessionOnly): return peerSilent(isSessionOnly: isSessionOnly, search: &search)
        // A failure does not cancel a copy that was sent: it may succeed, and its deliveries are unknown until it ends.
        case .silentFailed where phase == .waiting, .silentClosed:
            search.dropParkedUpstream()
            return Directives()
        case .silentHeard, .silentFailed: return search.hasParkedUpstream ? takeBack(search: &search) : Directives()
        case .responseHead(let head): return phase == .waiting ? responseHead(head, search: &search) : Directives()
        case .badResponse: return phase == .waiting ? respond(.badResponse) : Directives()
        case .uploadEnded(let end): return phase == .upgraded ? copyEnded(end, isUpload: true) : uploadEnded(end)
        case .downloadEnded(let end): return phase == .upgraded ? copyEnded(end, isUpload: false) : downloadEnded(end)
        case .clientGone: return clientGone()
        case .clockFired(let stuck): return clockFired(stuck)
        case .lingerFired(let moving, let maxStall): return lingerFired(moving, maxStall: maxStall)
        case .uploadWatched(let moving): return uploadWatched(moving)
        case .overdue: return overdue()
        case .tokenExpired: return tokenExpired()
        case .denied(let error): return denied(error)
        case .shed: return phase == .selecting || phase == .waiting ? respond(.shed) : breakOff(.shed, .abort)
        }
    }
}

// MARK: The upstream before its response

extension HTTPExchange {
    private mutating func upstreamOpened(_ confirmed: Bool, _ isLast: Bool) -> Directives {
        guard phase == .selecting else { return Directives() }
        phase = .waiting
        isConfirmed = confirmed
        isLastUpstream = isLast
        guard upload == .unsent else { return Directives(.sendRequest) }
        upload = .flowing
        return Directives(.sendRequest, .startUpload)
    }

    private mutating func dialFailed(_ error: ProxyError, search: inout UpstreamSearch) -> Directives {
        guard let error = search.dialDidFail(error) else { return Directives(.select) }
        return fail(error, search: &search)
    }

    private mutating func takeBackUpload() -> Directives {
        guard phase == .waiting, upload == .flowing else { return Directives() }
        upload = .unsent
        return Directives(.stopUpload)
    }

    private mutating func upstreamClosed(search: inout UpstreamSearch) -> Directives {
        switch phase {
        case .waiting: return lost(isConfirmed ? .lost : .unreachable, search: &search)
        case .finishing: return breakOff(.complete, .close)
        default: return Directives()  // `uploadEnded` or `downloadEnded` decides
        }
    }

    private mutating func lost(_ error: ProxyError, search: inout UpstreamSearch) -> Directives {
        if let error = search.upstreamDidFail(error, replay: replay) { return fail(error, search: &search) }
        phase = .selecting
        return Directives(.abortUpstream, .select)
    }

    private var replay: UpstreamSearch.Replay {
        guard heads == 0, !isLastUpstream, isBuffered || upload == .unsent else { return .never }
        return isRepeatable ? .always : .ifUnseen
    }

    private mutating func clockFired(_ stuck: Bool) -> Directives {
        guard phase == .selecting || phase == .waiting else { return Directives() }
        // If the client is still sending its body, the service is not to blame: restart the timeout.
        if phase == .waiting, isUploading, !stuck { return Directives(.startClock) }
        return respond(.timeout)
    }

    private mutating func overdue() -> Directives {
        switch phase {
        case .selecting, .waiting: return respond(isUploading ? .clientTimeout : .timeout)
        default: return breakOff(.overdue, .abort)
        }
    }

    /// Clients repeat a request that gets a 401, so a request that a service may have acted on gets no response.
    private mutating func tokenExpired() -> Directives {
        let isUnanswered = phase == .selecting || phase == .waiting
        guard isUnanswered, isUploading || request.method.isIdempotent else { return breakOff(.expired, .abort) }
        return respond(ProxyError(.expired))
    }

    /// An ingress takes a reset for a failure of the node, so the client gets a status if possible. It is a 403 if
    /// repeating the request could do harm.
    private mutating func denied(_ error: ProxyError) -> Directives {
        guard phase == .selecting || phase == .waiting else { return clientGone() }
        return respond(request.method.isIdempotent ? error : .refusedByPolicy)
    }
}

// MARK: Silent upstreams

extension HTTPExchange {
    /// The silent upstream may still carry out the request when its network returns, so the request is sent elsewhere
    /// only if it changes nothing (RFC 9110 9.2.1). A client that is logged in on a connection needs that one.
    private var mayLeaveSilent: Bool {
        phase == .waiting && heads == 0 && upload == .complete && isBuffered && request.method.isSafe
            && !request.isUpgrade && !request.logsIn && !endsWithUpstream && !isLastUpstream
    }

    /// Hedges a safe request. An upgrade cannot wait at two upstreams, so it starts over if it can.
    private mutating func peerSilent(isSessionOnly: Bool, search: inout UpstreamSearch) -> Directives {
        guard phase == .waiting, request.method.isSafe, replay == .always, search.mayDeliverAgain else {
            return Directives()
        }

        let list = request.isUpgrade ? lost(.lost, search: &search) : upstreamSilent(search: &search)
        if isSessionOnly, phase == .selecting { search.connectionWasStale() }
        return list
    }

    private mutating func upstreamSilent(search: inout UpstreamSearch) -> Directives {
        guard mayLeaveSilent, search.mayDeliverAgain else { return Directives() }
        let isFirst = !search.hasParkedUpstream
        search.upstreamDidFallSilent()
        phase = .selecting
        return Directives(isFirst ? .setAside : .abortUpstream, .select)
    }

    private mutating func takeBack(search: inout UpstreamSearch) -> Directives {
        var list = dropUpstream()
        list.append(.takeBack)
        search.returnToParkedUpstream()
        isConfirmed = true
        phase = .waiting
        return list
    }

    /// No other upstream can be tried: responds with an error, unless a silent one may still respond.
    private mutating func fail(_ error: ProxyError, search: inout UpstreamSearch) -> Directives {
        guard search.hasParkedUpstream else { return respond(error) }
        var list = takeBack(search: &search)
        list.append(.reportSilence)
        return list
    }
}

// MARK: The response

extension HTTPExchange {
    private mutating func responseHead(_ head: ResponseTraits, search: inout UpstreamSearch) -> Directives {
        heads += 1
        if search.hasParkedUpstream { search.dropParkedUpstream() }
        if heads > Self.maxHeads { return respond(.badResponse) }
        if head.isInterim {
            sawContinue = sawContinue || head.status == 100
            return request.version == .http10 ? Directives() : Directives(.writeInterim)
        }
        if head.isUpgrade { return switchProtocols() }
        phase = .responding
        isReusable = head.keepAlive
        // A gRPC call ends with its response, which has status 200 even for an error.
        isAccepted = head.status < 300 && !request.isGRPC
        let needsClose = head.framing == .untilClose || (request.version == .http10 && head.framing == .chunked)
        showsBreak = !needsClose
        let awaitsBody = head.keepAlive && !awaitsContinue && upload != .broken
        // The body of a success must arrive, unless the client needs a close to see the end: HTTP/1.0 has no chunks.
        canFinishUpload = awaitsBody || isAccepted && !(needsClose && request.version == .http10)
        let losesLogin = endsWithUpstream && !head.keepAlive
        let goesOn = mayKeepClient && !needsClose && !losesLogin && (upload == .complete || awaitsBody)
        keepsClient = request.keepAlive && goesOn
        return Directives(
            .stopClock, .writeResponse(closes: !keepsClient && !(clientKnowsEnd && goesOn)), .startDownload)
    }

    private mutating func switchProtocols() -> Directives {
        guard upload == .complete else { return respond(.badResponse) }
        phase = .upgraded
        upload = .flowing
        return Directives(.stopClock, .writeResponse(closes: false), .startRawCopy)
    }

    private mutating func downloadEnded(_ end: BodyEnd) -> Directives {
        guard phase == .responding else { return Directives() }
        hasDownloaded = true
        switch end {
        case .complete: return responded()
        case .sinkBroke: return breakOff(.clientGone, .abort)
        case .sourceBroke: return breakOff(.truncated, .breakOff)
        case .malformed: return breakOff(.badResponseBody, .breakOff)
        }
    }

    /// Handles the end of the response. A request body that is still being sent may finish, because the service may be
    /// reading it.
    private mutating func responded() -> Directives {
        if upload == .complete { return complete() }
        guard canFinishUpload, upload != .broken else { return breakOff(.complete, .close) }
        phase = .finishing
        return Directives(.startLinger)
    }

    private mutating func complete() -> Directives {
        phase = .over
        return Directives(.releaseUpstream(reusable: isReusable), .finish(.complete, keepsClient ? .keep : .close))
    }

    /// An accepted body goes on. A service that has closed answers it with a reset.
    private mutating func serviceEnded(search: inout UpstreamSearch) -> Directives {
        guard phase == .finishing, isAccepted else { return upstreamClosed(search: &search) }
        isReusable = false
        return Directives()
    }

    private mutating func lingerFired(_ moving: Bool, maxStall: TimeAmount) -> Directives {
        guard phase == .finishing else { return Directives() }
        stalledSeconds = moving ? 0 : stalledSeconds + 1
        let mayWait: Bool = moving || isAccepted && stalledSeconds < maxStall.wholeSeconds
        return mayWait ? Directives(.startLinger) : breakOff(.complete, .close)
    }
}

// MARK: The request's body

extension HTTPExchange {
    private mutating func uploadEnded(_ end: BodyEnd) -> Directives {
        guard isUploading else { return Directives() }
        switch end {
        case .complete: return uploaded()
        case .sourceBroke:
            upload = .broken
            return breakOff(phase == .finishing ? .complete : .cutShort, .abort)
        case .malformed:
            upload = .broken
            return badBody()
        case .sinkBroke:
            // The upstream may have responded before it broke. `upstreamClosed` or a response head follows and decides.
            upload = .broken
            return phase == .finishing ? breakOff(.complete, .close) : Directives()
        }
    }

    private mutating func uploaded() -> Directives {
        upload = .complete
        switch phase {
        case .waiting: return Directives(.startClock)
        case .finishing: return complete()
        default: return Directives()
        }
    }

    /// Ends the exchange if the client stopped sending an announced body and nothing else moves. Otherwise it would
    /// hold its stream forever.
    private mutating func uploadWatched(_ moving: Bool) -> Directives {
        guard isUploading, phase != .upgraded, phase != .finishing else { return Directives() }
        return moving ? Directives(.watchUpload) : overdue()
    }

    private mutating func badBody() -> Directives {
        switch phase {
        case .selecting, .waiting:
            var list = dropUpstream()
            list.append(.respondBadBody)
            list.append(.finish(.badBody, .close))
            phase = .over
            return list
        default: return breakOff(.badBody, phase == .finishing ? .close : .abort)
        }
    }
}

// MARK: Ending the exchange

extension HTTPExchange {
    private mutating func copyEnded(_ end: BodyEnd, isUpload: Bool) -> Directives {
        if isUpload { upload = end == .complete ? .complete : .broken } else { hasDownloaded = true }
        // What the upstream sent before it broke is still on its way to the client.
        if isUpload, end == .sinkBroke, !hasDownloaded { return Directives() }
        guard end == .complete, upload != .broken else {
            let isClient = end != .complete && (end == .sourceBroke) == isUpload
            return isClient
                ? breakOff(.clientGone, .abort, upstream: .breakOffUpstream) : breakOff(.upstreamGone, .breakOff)
        }
        guard upload == .complete, hasDownloaded else { return Directives() }
        phase = .over
        return Directives(.releaseUpstream(reusable: false), .finish(.complete, .close))
    }

    private mutating func clientGone() -> Directives {
        if phase == .finishing { return breakOff(.complete, .abort) }
        return breakOff(isUploading && phase != .upgraded ? .cutShort : .clientGone, .abort)
    }

    /// Answers with an error response of the proxy instead of the upstream's response.
    private mutating func respond(_ error: ProxyError) -> Directives {
        var list = dropUpstream()
        let closes = !(request.keepAlive && mayKeepClient && upload == .complete)
        list.append(.respond(error, closes: closes))
        list.append(.finish(.failed, closes ? .close : .keep))
        phase = .over
        return list
    }

    /// Ends the exchange before it is complete.
    private mutating func breakOff(
        _ outcome: ExchangeOutcome, _ fate: ClientFate, upstream: Directive = .abortUpstream
    ) -> Directives {
        var list = dropUpstream(upstream)
        if (phase == .responding || phase == .upgraded) && !hasDownloaded { list.append(.stopDownload) }
        list.append(.finish(outcome, fate))
        phase = .over
        return list
    }

    private func dropUpstream(_ drop: Directive = .abortUpstream) -> Directives {
        if phase == .selecting { return Directives(.cancelSelection) }
        return upload == .flowing || upload == .held
            ? Directives(.stopUpload, drop) : Directives(drop)
    }
}

extension KnownMethod {
    /// Whether a request with this method only reads (RFC 9110 9.2.1).
    public var isSafe: Bool { self == .get || self == .head || self == .options }

    /// RFC 9110 9.2.2: whether sending the request twice has the same effect as once. Unknown methods count as not
    /// idempotent.
    var isIdempotent: Bool {
        switch self {
        case .get, .head, .put, .delete, .options, .trace: true
        case .other, .post, .patch, .connect: false
        }
    }
}
