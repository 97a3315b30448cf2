// SPDX-License-Identifier: MIT
// Manages a listener's tunnels: carries out the directives of its `TunnelPlan`, runs the sessions and reconnects lost
// tunnels forever. Lives on one loop. It passes streams to its handler and does not know what they carry. The plan
// decides when to dial and which tunnels to close.

import PikoCore
import PikoEngine

/// One endpoint's tunnels to different nodes of a cluster. Loop-confined; the owner must keep it alive until
/// tunnelsDidEnd.
public final class UpstreamTunnels: TunnelSessionHandler {
    private final class Tunnel {
        let number: UInt32
        let session: TunnelSession
        let node: TunnelNode
        var token: TunnelTokenRenewal
        var timer: Timer?
        var resumer: SessionResumer?
        var lanes: TunnelLanes?
        /// The listener was disabled while the tunnel had streams. Their last bytes must not arrive after a resumption.
        var hasDisabledStreams = false

        init(number: UInt32, session: TunnelSession, node: TunnelNode, tokenHash: Int) {
            self.number = number
            self.session = session
            self.node = node
            token = TunnelTokenRenewal(accepted: tokenHash)
        }

        func supports(_ features: PeerSupport) -> Bool { node.supports.contains(features) }
        func send(_ notice: TunnelNotice) { session.send(notice, to: node.supports) }
    }

    private enum Stage { case running, stopping, ended }

    /// Time for each attempt while TCP connections wait for their forwards.
    private static let missedTimeout: TimeAmount = .seconds(5)

    /// How long an idle tunnel drains if its node is silent. After a brief outage, a request may still arrive.
    private static let drainSilence: TimeAmount = .seconds(5)

    /// That of the last dial.
    private var tokenHash = 0

    /// Changes apply to later dials, except that the number of tunnels is fixed at the start.
    public var settings: UpstreamTunnelSettings {
        didSet {
            (resumables.timeout, resumables.limit) = (settings.resumeTimeout, settings.resumeLimit)
            for tunnel in tunnels where settings.lanes == 0 {
                tunnel.lanes?.cancel()
                tunnel.session.retireLanes()
            }
        }
    }
    /// Whether the service can answer. The nodes send its requests to others until then.
    public var health = ServiceHealth.healthy {
        didSet {
            guard health != oldValue else { return }
            for tunnel in tunnels {
                let isStillCut = tunnel.hasDisabledStreams && tunnel.session.isCut
                tunnel.hasDisabledStreams = isStillCut || health == .disabled && tunnel.session.streamCount > 0
            }
            tunnels.forEach(tellHealth)
        }
    }
    /// What dials to the service show. The nodes get that as its health, unless there is worse to report.
    public var dialHealth: ServiceHealth = .healthy {
        didSet { if dialHealth != oldValue { tunnels.forEach(tellHealth) } }
    }
    /// Whether drained tunnels stay open until `stop`. Their nodes then see that the process has not exited yet, and
    /// do not count that time against the queue timeout.
    package var keepsDrainedTunnels: Bool = false
    /// The targets of a network listener that do not respond.
    private var targets: [TargetDigest: TargetHealth] = [:]
    private var reportedHealth: ServiceHealth { health == .healthy ? dialHealth : health }
    private let loop: EventLoop
    /// Carries the tunnels; nil if each has a connection of its own.
    private let shared: SharedConnections?
    /// Says when to dial; nil: at once.
    private let queue: DialQueue?
    private var place: DialQueue.Ticket?
    private unowned let handler: any UpstreamTunnelsHandler
    private let listener = UInt64.random(in: .min ... .max)
    private var plan: TunnelPlan
    private var tunnels: [Tunnel] = []
    private var lastNumber: UInt32 = 0
    private var stage = Stage.running
    private var dialling: (any TunnelDial)?
    /// Exists only while it is needed, to save memory: an agent may have thousands of idle listeners.
    private var timer: Timer?
    private var failures = 0
    /// Where the last dials have reached nodes that have a tunnel already.
    private var occupied: [SocketAddress] = []
    /// The nodes that have refused the last dials.
    private var refusedBy: [String] = []
    /// The last nodes that had a tunnel, without duplicates.
    private(set) var visited: [String] = []
    private var hasConnected = false
    private var isStopAnnounced = false
    private var isServiceDown = false
    private var dialErrors = DialErrorTracker()
    /// The reasons that were reported since the last tunnel opened.
    private var reported: Set<String> = []
    private static let maxReported = 16
    private var lastFailure = DialFailure.transport(.timeout)
    private var startedAt: Deadline = .distantPast
    private lazy var resumables = {
        let arrivals = ResumableArrivals(
            of: settings.endpointID, on: loop, timeout: settings.resumeTimeout, limit: settings.resumeLimit
        ) { [unowned self] in handler.tunnels(self, didAccept: $0, header: $1) }
        arrivals.onLimit = { [unowned self] in handler.tunnelsDidReachResumeLimit(self) }
        if settings.service == .network {
            arrivals.onTarget = { [unowned self] in handler.tunnels(self, didReceive: $0) }
        }
        return arrivals
    }()

    /// - Parameters:
    ///   - shared: connections of this loop that carry the tunnels; nil: each has a connection of its own.
    ///   - queue: the dials of this loop; nil: this listener does not wait for others.
    public init(
        _ settings: UpstreamTunnelSettings, in shared: SharedConnections? = nil, after queue: DialQueue? = nil,
        on loop: EventLoop, handler: any UpstreamTunnelsHandler
    ) {
        self.settings = settings
        self.shared = shared
        self.queue = queue
        self.loop = loop
        self.handler = handler
        plan = TunnelPlan(wanted: settings.tunnels)
    }

    /// Starts dialling. Call it once.
    public func start() {
        startedAt = loop.now
        shared?.add(self)
        take(.started)
    }

    /// Another listener has opened a shared connection.
    func nodeWasFound() { take(.nodeFound) }

    /// The number of open streams, plus the idle tunnels on which the server may still open streams because it has not
    /// read the go away yet.
    public var busyCount: Int {
        tunnels.reduce(0) { $0 + max($1.session.streamCount, plan[$1.number]?.drain == .started ? 1 : 0) }
    }

    /// Asks the nodes to send streams here only if the endpoint has no other agent.
    /// - Parameter time: for how long the open connections still resume.
    /// - Returns: false if a node cannot prefer a replacement. The caller must drain the tunnels then.
    public func announceStop(resumingFor time: TimeAmount) -> Bool {
        isStopAnnounced = true
        resumables.drain(for: time)
        guard doNodesAcceptStop else { return false }
        if stage == .running { tunnels.forEach(tellHealth) }
        return true
    }

    /// Reports that the endpoint is given up on purpose, so that it is not listed as offline. Call `goAway` next.
    public func announceWithdrawal() { send(.health(.withdrawn)) }

    /// Whether the nodes of all tunnels can prefer a replacement.
    private var doNodesAcceptStop: Bool { tunnels.allSatisfy { $0.supports(.reports) } }

    /// Drains all tunnels: asks the servers to open no new streams. Open streams continue; each tunnel closes after its
    /// last stream.
    public func goAway() {
        guard beginToStop() else { return }
        tunnels.forEach(drain)
        // Its node may be dead, and no stream is worth the wait.
        for tunnel in tunnels where tunnel.session.isCut && tunnel.session.streamCount == 0 {
            tunnel.session.abort()
        }
        for tunnel in tunnels {
            tunnel.timer = Timer(on: loop) { [unowned tunnel] in
                if tunnel.session.isAbandoned { tunnel.session.abort() } else { tunnel.timer?.arm(Self.drainSilence) }
            }
            tunnel.timer?.arm(Self.drainSilence)
        }
    }

    /// Closes all tunnels and stops dialling. tunnelsDidEnd follows, never inside this call.
    public func stop() {
        guard beginToStop() else { return }
        for tunnel in tunnels { tunnel.session.close() }
    }

    /// Aborts all tunnels that `stop` has not closed yet. Needed for a server that no longer reads and so would delay a
    /// clean close.
    public func abort() {
        guard beginToStop() else { return }
        for tunnel in tunnels { tunnel.session.abort() }
    }

    /// Stops dialling. Returns false if all tunnels have closed.
    private func beginToStop() -> Bool {
        guard stage != .ended else { return false }
        stage = .stopping
        dialling?.cancel()
        dialDidEnd()
        timer = nil
        for tunnel in tunnels { tunnel.timer = nil }
        resumables.close()
        endIfDone()
        return stage != .ended
    }

    private func endIfDone() {
        guard stage == .stopping, tunnels.isEmpty else { return }
        stage = .ended
        shared?.remove(self)
        nonisolated(unsafe) let this = self  // posted to this same loop
        loop.post { this.handler.tunnelsDidEnd(this) }
    }

    // MARK: The plan

    /// Passes an event to the plan and carries out the directives. Returns the delay of the timer, if
    /// the plan started it.
    @discardableResult
    private func take(_ event: TunnelPlan.Event) -> TimeAmount? {
        guard stage == .running else {
            if case .tunnel(let number, let event) = event { plan.record(event, of: number, now: loop.now) }
            return nil
        }
        plan.isMissed = settings.service.hasConnections && resumables.areAwaited
        var wait: TimeAmount?
        let wasConnected = plan.servingCount > 0
        defer {
            // A silent tunnel can serve again without a dial. Its next failure is news again.
            if !wasConnected, plan.servingCount > 0 { reported = [] }
            if wasConnected != (plan.servingCount > 0) { handler.tunnelsDidChange(self) }
        }
        let reach = plan.reach
        defer { if reach != plan.reach { send(plan.reach) } }
        for directive in plan.handle(event, now: loop.now, random: .random(in: 0...1)) {
            switch directive {
            case .dial: dialInTurn()
            case .wait(let delay):
                wait = hasConnected ? delay : min(delay, firstTimeLeft)
                arm(wait ?? .zero)
            case .rest: timer = nil
            case .release(let number):
                guard let tunnel = tunnels.first(where: { $0.number == number }) else { break }
                tunnel.timer = Timer(on: loop) { [unowned self, unowned tunnel] in drain(tunnel) }
                tunnel.timer?.arm(FailoverTiming.gossipSpread)
            }
        }
        return wait
    }

    private func arm(_ delay: TimeAmount) {
        let timer = timer ?? Timer(on: loop) { [unowned self] in timerDidFire() }
        self.timer = timer
        timer.arm(delay)
    }

    private func timerDidFire() {
        if !hasConnected && firstTimeLeft == .zero { giveUp(lastFailure) } else { take(.due) }
    }

    /// The number of tunnels that are serving now.
    public var servingCount: Int { plan.servingCount }

    package var servingSessions: [TunnelSession] {
        tunnels.filter { plan[$0.number]?.isServing == true }.map(\.session)
    }

    /// See `PathCheckSchedule`.
    package var isInUse: Bool {
        get { plan.isInUse }
        set { plan.isInUse = newValue }
    }

    /// Time until the timeout of the first dial.
    private var firstTimeLeft: TimeAmount {
        guard settings.once else { return .max }
        let deadline = startedAt + settings.firstTimeout
        return deadline - loop.now
    }

    // MARK: Dialling

    private func giveUp(_ failure: DialFailure) {
        stage = .stopping
        handler.tunnels(self, didFail: failure)
        endIfDone()
    }

    private func dialInTurn() {
        guard let queue else { return dial() }
        place = queue.enqueue(isUrgent: plan.servingCount == 0) { [weak self] in self?.dial() }
    }

    private func dial() {
        var timeout = hasConnected ? settings.attemptTimeout : min(settings.attemptTimeout, firstTimeLeft)
        if plan.isMissed { timeout = min(timeout, Self.missedTimeout) }
        var request: WebSocketRequest
        do throws(DialFailure) {
            request = try settings.request(
                listener: listener, connected: plan.connectedNodes, visited: visited, timeout: timeout)
        } catch {
            return failLater(error)
        }
        tokenHash = request.tokenHash
        // A report in the tunnel would come too late for the first requests.
        let isUnchecked = reportedHealth != .healthy
        request.handshake.isUnchecked = isUnchecked
        request.last = tunnels.compactMap(\.node.address) + occupied
        let completion: WebSocketDial.Completion = { [self, lanes = request.handshake.lanes] result in
            let node = dialling?.node ?? AnsweringNode()
            dialDidEnd()
            switch result {
            case .success(let socket): didOpen(socket, node, wasUnchecked: isUnchecked, lanes: lanes)
            case .failure(let failure): didFail(failure, node)
            }
        }
        guard let shared else { return dialling = WebSocketDial.dial(request, on: loop, completion: completion) }
        dialling = shared.dial(
            request, settings: settings, connected: plan.occupiedNodes, refusedBy: refusedBy,
            isUrgent: plan.servingCount == 0, completion: completion)
    }

    /// The request for a lane of a channel. It says the same as that for a tunnel, so the node checks the same.
    public func request(forLaneOf channel: UInt32, on node: String?) -> WebSocketRequest? {
        var request = try? settings.request(
            listener: listener, connected: plan.connectedNodes, visited: visited, timeout: settings.attemptTimeout)
        request?.handshake.lane = String(channel)
        request?.handshake.node = node
        return request
    }

    private func dialDidEnd() {
        dialling = nil
        if let place { queue?.release(place) }
        place = nil
    }

    /// Reports the failure in a later loop turn, so that the plan's current directives are carried out first.
    private func failLater(_ failure: DialFailure) {
        dialDidEnd()
        nonisolated(unsafe) let this = self  // posted to this same loop
        loop.post { if this.stage == .running { this.didFail(failure, AnsweringNode()) } }
    }

    private func didOpen(_ socket: Connection, _ node: AnsweringNode, wasUnchecked: Bool, lanes: Int) {
        let orProxy = "or a proxy removes the x-piko-* headers"
        guard settings.allow.isEmpty || node.checksAllow else {
            socket.abort()
            return giveUp(.unsupported("this server does not check who may open the endpoint, \(orProxy)"))
        }
        // Such a node would pass on any client, and the client's own bytes would name the target.
        guard settings.service != .network || node.confirmsNetwork else {
            socket.abort()
            return didFail(.unsupported("this server does not support network listeners, \(orProxy)"), node)
        }
        lastNumber &+= 1
        var agreed = settings.session
        agreed.peerServesLate = true
        agreed.resumes = node.sessionSecret != nil
        // With a loan, a slow service could still be reading when Go Piko's response timeout passes.
        agreed.lendsNoWindows = !node.waitsForProgress
        if node.laneSecret != nil { agreed.maxLanes = UInt8(clamping: lanes) }
        do throws(EngineError) {
            let session = try TunnelSession.start(on: socket, settings: agreed, handler: self)
            let tunnel = Tunnel(number: lastNumber, session: session, node: TunnelNode(node), tokenHash: tokenHash)
            tunnels.append(tunnel)
            if wasUnchecked || reportedHealth != .healthy || isStopAnnounced { tellHealth(tunnel) }
            if isServiceDown { tunnel.send(.outage(.began(secondsAgo: .max))) }
            for report in targets.values { tunnel.send(.target(report)) }
        } catch {
            socket.abort()
            return didFail(.transport(error), node)
        }
        if let error = dialErrors.takeLongestError(now: loop.now), plan.servingCount == 0 { report(error) }
        hasConnected = true
        (refusedBy, occupied) = ([], [])
        failures = 0
        reported = []
        if let id = node.id, !visited.contains(id) { visited = visited.suffix(15) + [id] }
        if timer?.isArmed == false { timer = nil }
        confirmSegmentClamp()
        handler.tunnels(self, didConnectTo: node)
        take(.connected(lastNumber, node))
        // The shared connection may have moved during this handshake.
        if let tunnel = tunnels.last, let connection = shared?.indirectConnection(of: tunnel.session) {
            replaceTunnels(on: connection, isIndirect: true)
        }
        if isStopAnnounced, !doNodesAcceptStop { goAway() }
    }

    /// Lets the nodes queue requests while the service restarts.
    public func report(_ outage: ServiceOutageReport) {
        isServiceDown = outage != .ended
        send(.outage(outage))
    }

    /// Makes the nodes prefer other agents for a target, or ends that.
    public func report(_ health: TargetHealth) {
        targets[health.target] = health.state == .responds ? nil : health
        send(.target(health))
    }

    /// Passes an error on to the list of problems.
    public func report(_ error: AgentError) {
        let receivers = tunnels.filter { $0.supports(.reports) }
        for tunnel in receivers.suffix(error.isSessionError ? 1 : .max) { tunnel.send(.error(error)) }
    }

    package func reportThrottling() { send(.throttled) }

    private func send(_ notice: TunnelNotice) { for tunnel in tunnels { tunnel.send(notice) } }

    private func tellHealth(_ tunnel: Tunnel) {
        tunnel.send(.health(reportedHealth))
        if isStopAnnounced { tunnel.send(.health(.stopping)) }
    }

    private func didFail(_ failure: DialFailure, _ node: AnsweringNode) {
        let isTaken = settings.isExclusive && failure.isTaken
        guard hasConnected || !isTaken && (failure.isTransient || !settings.once) else { return giveUp(failure) }
        // The last attempt had only the rest of the time, so the one before it knows the reason.
        if !hasConnected, failures > 0, firstTimeLeft == .zero, failure.isTimeout {
            return giveUp(lastFailure)
        }
        lastFailure = failure
        if failure.isRefusalByProxy { ProxyRefusalMonitor.record() }
        // While another node serves the listener, the refusal may only be one node's outdated rule.
        if failure.deniesAgent, plan.servingCount == 0, settings.service.hasConnections { resumables.abortWaiting() }
        if hasConnected, plan.servingCount == 0 { dialErrors.record(failure, now: loop.now) }
        settings.server.segmentClamp.dialDidFail(failure)
        if failure.status == 409 {
            refusedBy = []
            if let address = node.address { occupied = occupied.suffix(15) + [address] }
            take(.alreadyConnected(node))
        } else {
            if let id = node.id { refusedBy.append(id) }
            recordFailure(failure.description, failure: failure, .failed)
        }
    }

    private func recordFailure(_ reason: String, failure: DialFailure? = nil, _ event: TunnelPlan.Event) {
        failures += 1
        let wait = take(event)
        guard stage == .running else { return }
        // A reason is reported again when no tunnel is left, because only then is it a warning.
        let report = "\(plan.servingCount > 0) \(reason)"
        let isNews = reported.count < Self.maxReported && reported.insert(report).inserted
        handler.tunnels(
            self,
            didMeet: UpstreamTrouble(
                reason: reason, failure: failure, isNews: isNews, attempt: failures, retryIn: wait,
                givesUpIn: settings.once && !hasConnected ? firstTimeLeft : nil, serving: plan.servingCount))
    }

    // MARK: Sessions

    private func tunnel(of session: TunnelSession) -> Tunnel? { tunnels.first { $0.session === session } }

    private func drain(_ tunnel: Tunnel) {
        guard plan[tunnel.number]?.drain ?? .notStarted == .notStarted else { return }
        take(.tunnel(tunnel.number, .goAwayWasSent))
        tunnel.session.goAway()
    }

    public func session(_ session: TunnelSession, didAccept stream: Connection) {
        guard let tunnel = tunnel(of: session) else { return }
        let namesCallers = settings.wantsCallers && tunnel.supports(.callers)
        let hasHeader = namesCallers && settings.service.hasConnections
        let hasPreamble = tunnel.supports(.preambles)
        if tunnel.supports(.channels) {
            handler.tunnels(self, didAcceptChannel: stream, from: tunnel.node)
        } else if hasHeader || hasPreamble {
            resumables.take(stream, hasHeader: hasHeader, hasPreamble: hasPreamble)
        } else {
            handler.tunnels(self, didAccept: stream, header: namesCallers ? StreamAuditHeader() : nil)
        }
    }

    public func session(_ session: TunnelSession, didReceive notice: TunnelNotice) {
        guard let tunnel = tunnel(of: session) else { return }
        switch notice {
        case .lock(let number) where ProcessLifetimeLock.own != nil:
            if ProcessLifetimeLock.isFree(number: number) { tunnel.send(notice) }
        case .shared, .noCertificate, .certificateLimit: handler.tunnels(self, didReceiveNotice: notice)
        case .oldKey: renewToken(of: tunnel)
        case .tokenExpires: presentToken(in: tunnel)
        default: take(.tunnel(tunnel.number, .toldToGo(nodeLeaves: notice != .tooManyHere)))
        }
    }

    /// The node repeats its notice, so nothing here has to watch the token.
    private func renewToken(of tunnel: Tunnel) {
        // The token file may be half written. The next dial reports it if that lasts.
        guard stage == .running, let request = try? settings.server.makeWebSocketRequest("/", timeout: .zero)
        else { return }

        guard request.tokenHash == tunnel.token.accepted else {
            take(.tunnel(tunnel.number, .tokenWasReplaced))
            return
        }
        if !exchange(&tunnel.token.isNewOneRequested, with: true) { handler.tunnels(self, didReceiveNotice: .oldKey) }
    }

    /// Presents a renewed token in a stream of the tunnel, so that it needs no dial and no particular node.
    private func presentToken(in tunnel: Tunnel) {
        // The token file may be half written. The node repeats its notice.
        guard let request = try? settings.renewalRequest(),
            tunnel.token.beginRenewalIfNeeded(tokenHash: request.tokenHash)
        else { return }

        _ = WebSocketDial.dial(request, in: tunnel.session, localAddress: nil) { [weak self, weak tunnel] result in
            guard let self, let tunnel else { return }
            switch result {
            case .success(let stream):
                stream.abort()
                tunnel.token.renewalDidSucceed(tokenHash: request.tokenHash)
                handler.tunnelsDidRenewToken(self)
            case .failure(let failure):
                guard tunnel.token.renewalDidFail(with: request.tokenHash) else { return }
                handler.tunnels(self, renewalDidFail: failure)
            }
        }
    }

    public func sessionIsServed(_ session: TunnelSession) {
        guard let tunnel = tunnel(of: session) else { return }
        take(.tunnel(tunnel.number, .goAwayWasRead))
        if !keepsDrainedTunnels || !tunnel.supports(.reports) { session.close() }
        if stage == .stopping { handler.tunnelsDidServe(self) }
    }

    public func session(_ session: TunnelSession, lacksLanes count: Int) {
        guard let tunnel = tunnel(of: session), let secret = tunnel.node.laneSecret else { return }
        guard settings.lanes > 0 else { return session.reportLanesUnavailable() }
        tunnel.lanes =
            tunnel.lanes
            ?? TunnelLanes(
                of: session, at: tunnel.node.address, siblings: tunnels.filter { $0 !== tunnel }.map(\.node.address),
                request: { [unowned self, id = tunnel.node.id] in try? settings.laneRequest(secret: secret, node: id) },
                onFailure: { [unowned self] in handler.tunnels(self, laneDidFail: "cannot dial: \($0)") })
        tunnel.lanes?.dialLanes(missingCount: count)
    }

    public func session(_ session: TunnelSession, laneDidClose error: EngineError?) {
        tunnel(of: session)?.lanes?.laneDidClose(isBroken: error != nil)
        if let error { handler.tunnels(self, laneDidFail: error.description) }
    }

    public func sessionDidMeetFault(_ session: TunnelSession) { handler.tunnelsDidMeetFault(self) }

    public func session(_ session: TunnelSession, didDecide decision: TunnelDecision) {
        handler.tunnels(self, didDecide: decision)
    }

    public func session(_ session: TunnelSession, isSilent: Bool) {
        guard let tunnel = tunnel(of: session) else { return }
        if isSilent, settings.service.hasConnections { resumables.tunnelDidFallSilent() }
        if isSilent, session.resumesInSilence { prepareResumer(of: tunnel) }
        tunnel.resumer?.silenceDidChange(isSilent: isSilent)

        if !isSilent {
            let wasSuspect = plan[tunnel.number]?.path == .suspect
            if wasSuspect { settings.server.segmentClamp.didRecover(stuckBytes: session.stuckBytes) }
            take(.tunnel(tunnel.number, .nodeResponded))
        } else if plan[tunnel.number]?.isResuming == false {
            // The cause may be on this side, such as a new address. An idle tunnel would notice that only at its next
            // ping, and count as serving until then.
            for tunnel in tunnels { tunnel.session.checkPeer() }
            handler.tunnels(self, pathDidFail: .silent)
            settings.server.segmentClamp.didStall(stuckBytes: session.stuckBytes)
            recordFailure("no response from the server", .tunnel(tunnel.number, .fellSilent))
        }
    }

    public func sessionDidClose(_ session: TunnelSession, error: EngineError?) {
        guard let index = tunnels.firstIndex(where: { $0.session === session }) else { return }
        let tunnel = tunnels.remove(at: index)
        shared?.tunnelDidClose()
        handler.tunnels(self, didClose: error)
        if plan[tunnel.number]?.isEndExpected != false {
            take(.ended(tunnel.number))
        } else {
            handler.tunnels(self, pathDidFail: .broken)
            recordFailure(error?.description ?? "closed by the server", .ended(tunnel.number))
        }
        endIfDone()
    }
}

// MARK: Resumption

extension UpstreamTunnels {
    public func session(_ session: TunnelSession, wasCut error: EngineError?) {
        guard let tunnel = tunnel(of: session) else { return }
        if stage == .stopping, session.streamCount == 0 { return session.abort() }

        handler.tunnels(self, pathDidFail: .broken)
        take(.tunnel(tunnel.number, .connectionWasCut))
        prepareResumer(of: tunnel)
        tunnel.resumer?.connectionWasLost()
    }

    private func prepareResumer(of tunnel: Tunnel) {
        guard tunnel.resumer == nil else { return }
        tunnel.resumer = SessionResumer(of: tunnel.session, to: tunnel.node, queue: queue) { [unowned self] in [self] }
    }

    /// Call it when a dial has succeeded, for a new tunnel or for a resumption.
    func confirmSegmentClamp() {
        if settings.server.segmentClamp.dialDidSucceed() { handler.tunnelsDidClampSegments(self) }
    }

    /// The resets of a disabled listener's streams would only arrive behind their unacknowledged bytes.
    func abortDisabledTunnels(on connection: TunnelSession) {
        for tunnel in tunnels where tunnel.hasDisabledStreams && tunnel.session.runs(on: connection) {
            tunnel.session.abortDiscardingUndelivered()
        }
    }

    /// Dials a replacement for each tunnel that runs on this connection. Its open streams continue.
    func replaceTunnels(on connection: TunnelSession, isIndirect: Bool) {
        for tunnel in tunnels where tunnel.session.runs(on: connection) {
            let event = TunnelPlan.Event.tunnel(tunnel.number, .resumptionFellShort(isIndirect: isIndirect))
            let isExpected = isIndirect || plan[tunnel.number]?.isEndExpected != false
            if isExpected { take(event) } else { recordFailure("the connection was cut", event) }
        }
    }
}

extension DialFailure {
    /// Whether an operator has ended the agent's access. An expired token, or a key that one node lacks, is temporary.
    var deniesAgent: Bool { status == 401 && retry == .never }
}
