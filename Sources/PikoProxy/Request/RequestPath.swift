// SPDX-License-Identifier: MIT
// One request's way through the proxy, from top to bottom: find its site, ask the policies, forward, respond, record.
// `RequestPhases` holds what servers and agents do differently, and `HTTPExchange` decides about broken
// connections. UpstreamSelection.swift finds the upstream. Loop-confined.

import PikoCore
import PikoEngine
import PikoRuntime

// MARK: 1. Site and policies

extension ClientConnection {
    /// Begins the request whose head is in the first `count` bytes.
    /// - Returns: how many bytes were consumed; 0 if the head is to be read again.
    func begin(_ bytes: HeadReader.Bytes, count: Int) -> Int {
        defer { proxy.endReading() }
        if let fault = proxy.read(UnsafeRawBufferPointer(rebasing: bytes.all[..<count]), of: self) {
            return refuse(bytes, with: fault)
        }
        let head = proxy.requestHead
        var wanted = proxy.phases.resolve(head, from: self)
        if proxy.settings.checksForms, !checkFormForMethodOverride(bytes, headLength: count, destination: &wanted) {
            return 0
        }
        if case .tunnel = wanted, bytes.copy == nil {
            leaveProxy()
            proxy.phases.openTunnel(on: downstream)
            return 0
        }
        guard let destination = admit(to: wanted, canWait: bytes.copy == nil) else { return 0 }
        headDidEnd()
        request.take(head)
        let isProbe = if case .probe = destination { true } else { false }
        let buffered = beginExchange(count, behind: bytes.all.count - count, isProbe: isProbe)
        switch destination {
        case .site:
            startRecording(head)
            forward(head, bytes.all, count, buffered)
            return hasMoved ? bytes.all.count : count + buffered
        case .session, .forwardConnection:
            return openSession(head, bytes.all, count + buffered)
        case .tunnel:
            refuse(head, .portForClients)  // a very long head cannot be read again
            return count + buffered
        case .probe(let isReady):
            admission.refusal = .answer(.readiness(isReady: isReady))
            handle(.refused(.refusedByPolicy))
            return count + buffered
        case .nowhere(let error):
            refuse(head, error)
            return count + buffered
        }
    }

    private func refuse(_ head: RequestHead, _ error: ProxyError) {
        startRecording(head)
        handle(.refused(proxy.phases.visibleError(error, for: head)))
    }

    /// A member or a forward opens a yamux session. Returns how many bytes were consumed.
    private func openSession(_ head: RequestHead, _ bytes: UnsafeRawBufferPointer, _ count: Int) -> Int {
        switch proxy.phases.openSession(for: self, head: head) {
        case .opened:
            startRecording(head)
            request.use(ResolvedRequest())  // only its streams count for the endpoint
            leaveUpgraded()
        case .otherLoop(let loop):
            if moveWithUnparsedHead(bytes, toLoop: loop) { return bytes.count }
            refuse(head, .overloaded)
        case .refused(let error): refuse(head, error)
        }
        return count
    }

    /// Asks the policies whether the request may go on. Returns nil if it has to wait, with its head unread.
    func admit(to wanted: Destination, canWait: Bool) -> Destination? {
        guard let destination = askPolicies(wanted, canWait: canWait) else { return nil }
        return known.requests == 0 ? proxy.phases.applyFairShare(to: self, destination: destination) : destination
    }

    @inline(__always)
    private func askPolicies(_ destination: Destination, canWait: Bool) -> Destination? {
        if case .session = destination { return destination }
        if case .probe = destination { return destination }
        // A policy might answer a request that a forward's stream must not make.
        if kind == .forwardStream, case .nowhere = destination { return destination }
        if proxy.edits != nil { proxy.edits = nil }
        let decision = proxy.policies.decide(about: self, canWait: canWait)
        switch decision {
        case .pass: return destination
        case .refuse(let error): return .nowhere(error)
        case .answer:
            admission.refusal = decision
            return .nowhere(.refusedByPolicy)
        case .wait(let question):
            wait(for: question)
            return nil
        }
    }

    /// Starts the exchange. Returns how many bytes of the body have already arrived and will be buffered.
    func beginExchange(_ count: Int, behind: Int, isProbe: Bool = false) -> Int {
        state = .exchange
        let buffered = request.begin(headLength: count, behind: behind, of: kind, mayKeepClient: !isShed, in: proxy)
        if behind == 0, request.exchange.isUploading { downstream.askForMore() }
        known.beganAt = proxy.loop.now
        if known.requests == 0, !request.isForwarded, request.carries != .udp, !isProbe { proxy.arrivals &+= 1 }
        return buffered
    }
}

// MARK: 2. Forward

extension ClientConnection {
    /// Rewrites the head and selects the first upstream. This may move the connection to another loop.
    private func forward(_ head: RequestHead, _ bytes: UnsafeRawBufferPointer, _ count: Int, _ buffered: Int) {
        if request.traits.logsIn || !pin.isEmpty {
            request.forwardedFor = head.fields.value(of: .xForwardedFor).map(Array.init) ?? []
            request.exchange.endsWithUpstream = pin.isNeeded(after: request, of: kind)
        }
        var rewrite = RequestRewrite()
        if let edits = proxy.edits { rewrite = edits }
        proxy.phases.complete(&rewrite, for: self)
        let body = UnsafeRawBufferPointer(rebasing: bytes[count..<(count + buffered)])
        guard RequestWriter(proxy: proxy).buffer(&request, head: head, rewrite: &rewrite, body: body) else {
            proxy.recordMemoryShortage()
            return handle(.refused(.overloaded))
        }
        unread = UnsafeRawBufferPointer(rebasing: bytes[(count + buffered)...])
        perform(request.exchange.begin())
        unread = UnsafeRawBufferPointer(start: nil, count: 0)
    }

    /// Passes an event to the exchange and executes the resulting directives.
    package func handle(_ event: ExchangeEvent) {
        guard state == .exchange else { return }
        if case .uploadEnded(.complete) = event { request.completedAt = proxy.loop.now }
        perform(request.handle(event))
        if parked != nil, !request.search.hasParkedUpstream { abortSilentUpstream() }
    }

    func perform(_ list: Directives) {
        for index in 0..<list.count { perform(list[index]) }
    }

    private func perform(_ directive: Directive) {
        switch directive {
        case .select: selectUpstream()
        case .cancelSelection: cancelSelection()
        case .sendRequest: sendRequest()
        case .startUpload: startUpload()
        case .stopUpload: if flows.stopUpload(record: &request.record) { downstream.startReading() }
        case .startClock:
            if request.sendsHeartbeats { clocks.check = known.beganAt + DialHeartbeat.interval }
            if request.record.requestBytes > 0 { watchQueuedUpload() }
            setTimeout(responseTimeout)
        case .stopClock: setTimeout(.zero)
        case .startLinger: startLinger()
        case .watchUpload: scheduleUploadStallCheck()
        case .writeInterim: ForwardedResponse.writeInterim(to: downstream, for: &request, from: &upstream, in: proxy)
        case .writeResponse(let closes): writeResponse(closes: closes)
        case .startDownload: startDownload()
        case .stopDownload: flows.stopDownload(record: &request.record)
        case .startRawCopy:
            clearReadWriteDeadlines()
            if let failure = flows.startRawCopy(between: downstream, and: upstream, handler: self) { handle(failure) }
        case .releaseUpstream(let reusable): releaseUpstream(reusable: reusable)
        case .abortUpstream: abortUpstream()
        case .setAside: parkSilentUpstream()
        case .takeBack: restoreSilentUpstream()
        case .reportSilence: if request.traits.hearsSilence { reportToSender(isSilent: true) }
        case .breakOffUpstream: upstream.abort(in: proxy, afterQueue: true)
        case .respond(let error, let closes): respond(error, closes: closes)
        case .respondBadBody:
            responder.write(LocalResponse(400, "malformed chunked body"), to: downstream, for: &request, closes: true)
        case .finish(let outcome, let fate):
            finishRecording(outcome == .clientGone && known.forward?.hasLeft == true ? .complete : outcome)
            endRequest()
            requestDidEnd(fate)
        }
    }

    /// 0: no limit.
    var responseTimeout: TimeAmount {
        request.tcp == nil ? (isUntimed ? .zero : proxy.settings.timeout) : proxy.settings.connectTimeout
    }

    private func abortUpstream() {
        upstream.tunnel = nil
        upstream.abort(in: proxy)
    }

    /// Releases the upstream after an exchange, or pins it if the client has logged in on it.
    private func releaseUpstream(reusable: Bool) {
        guard reusable, request.exchange.keepsClient, request.exchange.endsWithUpstream, let kept = upstream.keep()
        else { return upstream.release(reusable: reusable) }
        pin.keep(kept, after: request)
        kept.connection.startReading()
    }

    /// The node behind the pool is gone and will not answer. The request may still have reached it, so this is not
    /// treated as a refusal.
    func giveUp(on gone: ConnectionPool) {
        if parked?.leg.pool === gone { handle(.silentClosed) }
        guard upstream.pool === gone, request.exchange.phase == .waiting else { return }
        handle(.upstreamConfirmed)
        handle(.upstreamClosed)
    }

    /// The connection was dead before the request was sent, and so are the other idle ones of its pool.
    func loseUpstream() {
        suspectUpstream(after: nil)
        handle(.upstreamConfirmed)
        handle(.upstreamClosed)
    }

    private func sendRequest() {
        guard !isTCPStream else { return }
        if request.search.progress.deliveries > 0, request.traits.hearsReports { reportToSender(isSilent: false) }
        RequestWriter(proxy: proxy).send(&request, of: downstream, to: &upstream)
        if request.exchange.isUploading { _ = pollUploadProgress() }
    }

    /// Reads more of a buffered body. Returns how many bytes were consumed.
    func readBufferedBody(_ bytes: UnsafeRawBufferPointer) -> Int {
        let count = Int(min(UInt64(bytes.count), request.message.bodyToCome))
        let part = UnsafeRawBufferPointer(rebasing: bytes[..<count])
        request.message.bodyToCome -= UInt64(count)
        request.record.requestBytes += UInt64(count)
        request.message.writer?.append(verbatim: part)
        if request.exchange.phase != .selecting { upstream.connection?.write(part) }
        if request.message.bodyToCome == 0 { handle(.uploadEnded(.complete)) }
        return count
    }

    private func startUpload() {
        guard let connection = upstream.connection else { return }
        // The message is needed again only after a refusal before the body's first byte. That is not worth a long head.
        if request.record.requestHeadBytes > HTTPProxy.maxUnbudgetedHead { request.message.release(to: proxy) }
        clocks.uploaded = 0
        let framing = FlowFraming(request.traits.framing)
        let view = framing == .chunked ? proxy.settings.view : nil
        let changes = request.clientOrigin.flatMap { view?.request(from: $0) }
        flows.upload = Flow.start(
            from: downstream, to: connection, framing: framing, editTrailer: changes?.edit(trailer:),
            tag: BodyFlows.uploadTag, handler: self)
        guard flows.upload != nil else { return handle(.uploadEnded(.sinkBroke)) }
        watchQueuedUpload()
    }

    /// The response is complete; only the upload may still be running.
    private func startLinger() {
        upstream.connection?.startReading()
        setTimeout(DrainTimeout.brief)
    }
}

// MARK: 3. Respond

extension ClientConnection {
    /// Reads bytes of the upstream that no flow consumes. Returns how many were consumed.
    func readResponse(_ new: UnsafeRawBufferPointer) -> Int {
        guard request.exchange.phase == .waiting else {
            upstream.noteExcess()
            return new.count
        }
        return handle(upstream.read(new, for: request.traits, request.endpoint, in: proxy), of: new)
    }

    @inline(__always)
    func handle(_ reading: UpstreamLeg.Reading, of new: UnsafeRawBufferPointer) -> Int {
        switch reading {
        case .incomplete(let taken):
            upstream.connection?.askForMore()
            return taken
        case .head(let bytes, let count):
            defer { proxy.recycle(bytes) }
            if upstream.missedRequest, request.exchange.isRepeatable {
                loseUpstream()
                return new.count
            }
            if !request.hasHead {
                joinToPeerWebSocket()
                return bytes.taken(count)
            }
            return forwardResponse(bytes, headLength: count) ? bytes.taken(forwarded.taken) : new.count
        case .refused(let bytes, let count, let error):
            recordRefusal(error)
            // A refusal that has arrived completely leaves the connection usable.
            if !request.exchange.isUploading, upstream.response.framing == .length(UInt64(bytes.all.count - count)) {
                upstream.release(reusable: upstream.response.keepAlive)
            }
            handle(.upstreamDeclined(error))
            proxy.recycle(bytes)
        case .report(let bytes, let count, let isSilent):
            upstream.passProgress(in: proxy.responseHead, to: &request.search, includesLoss: true)
            // Changing the last value makes `pollUploadProgress` count this report as progress.
            if isSilent { handle(.upstreamSilent) } else { clocks.uploaded &-= 1 }
            proxy.recycle(bytes)
            return bytes.taken(count)
        case .malformed(let bytes, let reason):
            proxy.log.peer(.warn, "malformed response") {
                if !request.endpoint.isEmpty { $0.add("endpoint_id", request.endpoint) }
                $0.add("error", reason)
            }
            proxy.recycle(bytes)
            handleNoResponse(.badResponse)
        case .outOfMemory(let bytes):
            proxy.recordMemoryShortage()
            handle(.badResponse)
            proxy.recycle(bytes)
        }
        return new.count
    }

    /// Returns false if the proxy has responded instead.
    private func forwardResponse(_ bytes: HeadReader.Bytes, headLength count: Int) -> Bool {
        forwarded.body = UnsafeRawBufferPointer(rebasing: bytes.all[count...])
        forwarded.taken = count
        let response = upstream.response
        if response.status >= 500, let cause = upstream.cause(in: proxy.responseHead) {
            recorder.logFailure(of: &request, level: .warn, error: "upstream unreachable", cause: cause.text)
            proxy.phases.recordServiceFailure(of: self)
        }
        // Some TLS servers respond to plain HTTP with a 400. The probe lets the agent log a hint for them, too.
        if response.status == 400, let pool = upstream.pool, pool.uses == 1, pool.mayNeedTLS {
            pool.probeForTLS { _ in }
        }
        if response.status >= 400, let permission = responder.preflightResponse(to: request) {
            admission.refusal = .answer(permission)
            handle(.upstreamDeclined(.refusedByPolicy))
            return false
        }
        if !isBodyHeldBack { request.exchange.stopAwaitingContinue() }

        // Such a login cannot work over HTTP/2, so browsers repeat the request with HTTP/1.1 (RFC 9113 9.2.3).
        let isFutile =
            response.asksForLogin && kind == .http2Stream && (request.traits.logsIn || !response.takesOtherLogins)
        handle(isFutile ? .upstreamDeclined(.http1Required) : .responseHead(response))
        forwarded.body = UnsafeRawBufferPointer(start: nil, count: 0)
        return true
    }

    /// The upstream gave no HTTP response. Before an agent reports that, it finds out whether the service speaks TLS.
    func handleNoResponse(_ event: ExchangeEvent) {
        guard request.exchange.phase == .waiting, !upstream.isPooled, let pool = upstream.pool, pool.mayNeedTLS else {
            return handle(event)
        }

        let number = known.requests
        upstream.abort(in: proxy)
        pool.probeForTLS { [weak self] speaksTLS in
            guard let self, state == .exchange, known.requests == number else { return }
            handle(speaksTLS ? .upstreamDeclined(.speaksTLS) : event)
        }
    }

    private func writeResponse(closes: Bool) {
        forwarded.compose(for: &request, of: kind, from: &upstream, closes: closes, in: proxy)
        proxy.phases.record(.answered(status: upstream.response.status), of: self)
        recorder.recordResponse(to: &request)
        forwarded.send(to: downstream, isUpgradedEarly: request.isUpgradedEarly, from: &upstream, in: proxy)
    }

    private func startDownload() {
        if forwarded.takeInlineBody(record: &request.record, from: &upstream) {
            return handle(.downloadEnded(.complete))
        }
        flows.download = forwarded.startDownload(
            to: downstream, for: &request, from: &upstream, handler: self, in: proxy)
        if flows.download == nil { handle(.downloadEnded(.sourceBroke)) }
    }

    package func flowDidEnd(tag: Int, end: FlowEnd, bytes: UInt64) {
        if tag == BodyFlows.uploadTag {
            flows.upload = nil
            request.record.requestBytes += bytes
            // Keep reading, to notice when the client disconnects, and so that it never waits for a broken upstream.
            if request.exchange.phase != .upgraded || end != .complete { downstream.startReading() }
            handle(.uploadEnded(BodyEnd(end)))
        } else {
            if flows.download?.wasRepaired == true { upstream.isDirty = true }
            flows.download = nil
            request.record.responseBytes += bytes
            handle(.downloadEnded(BodyEnd(end)))
        }
    }

    var responder: LocalResponder { LocalResponder(proxy: proxy, kind: kind) }

    /// Answers with an error of the proxy, or with a policy's response.
    private func respond(_ error: ProxyError, closes: Bool) {
        // Any refusal would let the sender try another agent.
        let error = request.search.mayHaveDeliveredEarlyBytes && error != .timeout ? ProxyError.lost : error
        var response = responder.makeResponse(to: &request, error: error, own: admission.takeResponse())
        if response.isError {
            let reason = response.tokenFault.map { ProxyError($0) } ?? error
            proxy.phases.record(.rejected(reason, status: response.status, text: response.text), of: self)
        }
        if response.status == 401 || response.status == 403 {
            proxy.phases.recordDenial(of: self, error: response.text, fault: response.tokenFault ?? error.tokenFault)
        }
        proxy.phases.explain(&response, of: error, to: self)
        responder.write(response, to: downstream, for: &request, closes: closes)
    }

    /// Releases everything that belongs to the request.
    func endRequest() {
        flows.stop()
        request.message.release(to: proxy)
        if upstream.connection != nil { upstream.abort(in: proxy) }
        upstream = UpstreamLeg()
        if parked != nil { abortSilentUpstream() }
        stopProgressChecks()
        request.deadlines.token = .distantFuture
        // A stream carries no other request.
        if !kind.isStream { request.reset() }
        state = .idle
    }
}

// MARK: 4. Record

extension ClientConnection {
    var recorder: RequestRecorder { RequestRecorder(proxy: proxy) }

    private func startRecording(_ head: RequestHead) {
        recorder.begin(&request, head: head, peer: kind.isExternal && proxy.accessLog != nil ? peer : nil)
    }

    func finishRecording(_ outcome: ExchangeOutcome) {
        if request.record.session != nil { proxy.phases.endSession(of: self, error: outcome.text) }
        guard let nanoseconds = recorder.count(outcome, of: &request, flows: flows) else { return }
        if outcome != .complete,
            let failure = request.record.clientOutcome(of: outcome, after: .milliseconds(nanoseconds / 1_000_000))
        {
            proxy.phases.record(failure, of: self)
        }
        recorder.end(&request, outcome: outcome, nanoseconds: nanoseconds)
    }
}
