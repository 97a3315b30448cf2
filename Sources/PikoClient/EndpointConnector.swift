// SPDX-License-Identifier: MIT
// Connects to a TCP endpoint. If the agent supports it, the connection is resumable: when the network or a node fails,
// this file dials again until the connection continues. Lives on one loop; the connection keeps it alive.

import PikoCore
import PikoEngine

/// One connection to an endpoint, from the first dial to its end.
///
/// Its transport is a WebSocket, either of its own or in a stream of a shared connection. Resumption replaces the
/// transport for three reasons: it has broken or stalled, the first dial has lost its answer after early bytes went
/// out, or a large transfer would delay the other streams. At most one dial runs at a time.
public final class EndpointConnector {
    public typealias Completion = (Result<Connection, DialFailure>) -> Void

    /// How often the first dial or a farewell is repeated after an error that is not a node's own response.
    private static let maxRetries = 5
    /// The longest pause between two dials.
    private static let longestPause: TimeAmount = .seconds(1)

    /// The longest time for one attempt to resume.
    private static let maxResumeTime: TimeAmount = .seconds(5)
    /// After a longer pause, a session resumes on a WebSocket of its own. Sessions may have a backlog by then, and in
    /// one connection they would wait for each other's. The same frees a stream that is stuck behind another one.
    private static let maxPauseForStream: TimeAmount = .seconds(2)
    /// A stream on a detour moves after this time. Short sessions end before a connection of their own would pay.
    private static let detourTime: TimeAmount = .seconds(1)
    /// How long a move waits for the agent's last bytes in the stream, which the agent would otherwise send again.
    private static let maxHandoverTime: TimeAmount = .seconds(1)

    private let endpoint: String
    private var settings: EndpointDial
    private let loop: EventLoop
    /// nil if the connection uses no streams.
    private var route: EndpointDialState?
    /// The connection that carries the current transport; nil for a WebSocket of its own.
    private var sharedConnection: SharedEndpointConnection?
    /// The client's first bytes so far; nil if none are sent early, and after the first dial.
    private var earlyBytes: [UInt8]?
    private var dial: SessionTransportDial?
    private var replyReader: ResumptionReplyReader?
    /// Whether the connection is leaving a stream that still works.
    private var isMoving = false
    /// Whether it has begun to do so. It then never uses a stream again.
    private var isLarge = false
    /// The new WebSocket of a move, until the agent has ended the stream.
    private var nextTransport: Connection?
    private var moveTimer: Timer?
    /// The answer to the first dial.
    private let pending: PendingResult<Result<Connection, DialFailure>>
    /// A load balancer may have chosen a node that has just died, so the first dial is repeated after this time without
    /// a response or a heartbeat. It doubles each time, for slow links and for older nodes, which send no heartbeats.
    private var silenceTimeout: TimeAmount = .seconds(4)
    private var silenceTimer: Timer?
    private var retries = 0
    private var resumable: ResumableConnection?
    private var ticket = ResumptionTicket(id: ResumptionID(), attempt: 0)
    /// The token was locked out, or it has expired and there will be no other one.
    private var isShutOut = false
    /// The agent's listener that holds the other end.
    private var listener = ""
    /// When the connection lost its carrier, or that stalled; nil while it works.
    private var lostAt: Deadline?
    /// How long the path had been silent at `lostAt`. For the client, this is part of the pause.
    private var detectionTime: TimeAmount = .zero
    /// The connection keeps a stalled carrier until a new one is open.
    private var isStalled = false
    /// Whether `onInterruption` was called for this interruption.
    private var hasTold = false
    /// When it last continued, and when it had been lost before.
    private var resumed: (at: Deadline, lostAt: Deadline)?
    /// Called when the connection was interrupted and could not be continued within a second, with the reason if known.
    public var onInterruption: (DialFailure?) -> Void = { _ in }
    /// The refusal that has ended the connection, such as that of a revoked token.
    private(set) var denial: DialFailure?
    /// Why the last dial has failed.
    private var lastFailure: DialFailure?
    /// Called when the connection continues after an interruption, with the length of the pause.
    public var onResume: (TimeAmount) -> Void = { _ in }
    /// Called when the path seems to drop large packets (MSSClamp).
    var onClamp: () -> Void = {}
    private var backoff = Backoff()
    private var timer: Timer?
    /// The nodes have found out that the agent has ended.
    private var isAgentGone = false
    /// Runs when the agent knows that the connection has ended.
    private var farewell: (() -> Void)?

    private init(
        _ endpoint: String, _ settings: EndpointDial, on loop: EventLoop, completion: @escaping Completion
    ) {
        pending = PendingResult(timeout: settings.timeout, on: loop, completion: completion)
        self.endpoint = endpoint
        self.settings = settings
        self.loop = loop
    }

    /// Dials the server. The completion runs once, never inside this call; the connection arrives open, without a
    /// handler.
    /// - Parameter connections: those that it may share with other sessions, if it can resume.
    /// - Throws: `DialFailure.token`.
    public static func connect(
        to endpoint: String, _ settings: EndpointDial, sharing connections: EndpointConnectionPool? = nil,
        sendsEarlyBytes: Bool = false, on loop: EventLoop, completion: @escaping Completion
    ) throws(DialFailure) -> EndpointConnector {
        let this = EndpointConnector(endpoint, settings, on: loop, completion: completion)
        if settings.resumeTimeout > .zero { this.route = connections?.dialState(to: endpoint) }
        if sendsEarlyBytes { this.earlyBytes = [] }
        try this.start()
        return this
    }

    /// Cancels the first dial; the completion does not run. Has no effect later.
    public func cancel() {
        guard pending.isAwaited else { return }
        pending.cancel()
        dial?.cancel()
        replyReader?.cancel()
        endAttempt()
    }

    /// - Parameter bytes: all of the client's first bytes, including those of earlier calls. The client's connection
    ///   must deliver them again when it is joined.
    func send(earlyBytes bytes: [UInt8]) {
        guard earlyBytes != nil else { return }
        earlyBytes = bytes
        dial?.send(earlyBytes: bytes)
    }

    private func endAttempt() {
        dial = nil
        replyReader = nil
        timer = nil
        silenceTimer = nil
    }

    private func start() throws(DialFailure) {
        var request = try settings.request(for: endpoint)
        request.timeout = pending.timeLeft
        request.handshake.takesHeartbeats = true
        if settings.resumeTimeout > .zero {
            request.fields.append((String(describing: ResumptionTicket.field), ticket.fieldValue))
        }

        dial = SessionTransportDial(request, route: route, earlyBytes: earlyBytes, on: loop) { [self] in didDial($0) }

        // The last attempt gets all the remaining time.
        if pending.timeLeft >= silenceTimeout * 3 {
            silenceTimer = Timer(on: loop) { [self] in nodeIsSilent() }
            silenceTimer?.arm(silenceTimeout)
            dial?.onHeartbeat = { [unowned self] in silenceTimer?.arm(silenceTimeout) }
        }
    }

    private func didDial(_ result: Result<Connection, DialFailure>) {
        guard let dial else { return }
        endAttempt()
        if dial.node.exposure != nil { settings.onPublicEndpoint?(endpoint) }

        switch result {
        case .success(let socket): open(socket, from: dial)
        case .failure(let failure):
            if let agent = dial.agentWithEarlyBytes, failure.isOfTransport || dial.node.isLost {
                return askAgent(agent, after: failure)
            }

            // A shared connection may have been dead for a while.
            let isStale = dial.sharedConnection != nil && !dial.hasHeartbeat && failure.isOfTransport
            let pause = isStale ? TimeAmount.zero : nextPause()
            guard mayRetry(after: pause), isStale || failure.isOfLostNode(afterHeartbeat: dial.hasHeartbeat) else {
                return pending.complete(with: .failure(failure))
            }
            retries += 1
            restart(after: pause)
        }
    }

    private func nextPause() -> TimeAmount { backoff.next(.random(in: 0.5...1), atMost: Self.longestPause) }

    private func mayRetry(after pause: TimeAmount) -> Bool {
        retries < Self.maxRetries && !pending.isLate && pending.timeLeft > pause * 2
    }

    private func nodeIsSilent() {
        guard let dial else { return }
        silenceTimeout = silenceTimeout * 2
        dial.sharedConnection?.retire()
        dial.cancel()

        guard let agent = dial.agentWithEarlyBytes else { return restart(after: .zero) }
        askAgent(agent, after: .transport(.timeout))
    }

    /// The first dial has no answer, but the service may have got its early bytes. Resumes the connection at the only
    /// agent that can have it, whose first frame shows whether it is safe to start over.
    private func askAgent(_ agent: String, after failure: DialFailure) {
        endAttempt()
        // They may be the cause, if the path drops large packets.
        route?.pauseEarlyBytes(at: loop.now)
        guard !pending.isLate, !isAgentGone, !isShutOut else {
            return pending.complete(with: .failure(lastFailure ?? failure))
        }

        func askLater() {
            endAttempt()
            timer = Timer(on: loop) { [self] in askAgent(agent, after: failure) }
            timer?.arm(nextPause())
        }

        listener = agent
        dialAgent(timeout: min(pending.timeLeft, Self.maxResumeTime), mayShare: true) { [self] transport in
            guard let (socket, dial) = transport else { return askLater() }
            replyReader = ResumptionReplyReader(on: socket, timeout: Self.maxResumeTime) { [self] reply in
                endAttempt()
                if reply == .continues { return open(socket, from: dial) }

                socket.close()
                guard let reply else { return askLater() }
                guard reply == .neverBegan, mayRetry(after: .zero) else {
                    return pending.complete(with: .failure(failure))
                }
                retries += 1
                restart(after: .zero)
            }
        }
    }

    private func restart(after pause: TimeAmount) {
        endAttempt()
        // The agent may have accepted the last attempt.
        ticket = ResumptionTicket(id: ResumptionID(), attempt: 0)
        timer = Timer(on: loop) { [self] in
            do throws(DialFailure) {
                try start()
            } catch {
                endAttempt()
                pending.complete(with: .failure(error))
            }
        }
        timer?.arm(pause)
    }

    /// Completes the first dial.
    private func open(_ socket: Connection, from dial: SessionTransportDial) {
        earlyBytes = nil
        settings.affinity?.record(dial.node.mark, of: endpoint)
        route?.sessionDidOpen(dial.node.listener, at: loop.now)
        guard let listener = dial.node.listener, settings.resumeTimeout > .zero else {
            return pending.complete(with: .success(socket))
        }

        self.listener = listener
        do throws(EngineError) {
            let resumable = try ResumableConnection.start(on: socket)
            resumable.onLoss = { [self] _ in didLose() }
            resumable.onClose = { [self] in end() }
            resumable.watchPath { [self] in $0 ? didStall() : didRecover() }
            self.resumable = resumable
            watchTransport(of: dial)
            resumable.greet()
            pending.complete(with: .success(resumable.connection))
        } catch {
            socket.abort()
            pending.complete(with: .failure(.transport(error)))
        }
    }

    // MARK: Streams

    /// Call it whenever the connection has got a transport.
    /// - Parameter dial: nil if it has a WebSocket of its own, or has ended.
    private func watchTransport(of dial: SessionTransportDial?) {
        sharedConnection?.stallObservers[ObjectIdentifier(self)] = nil
        sharedConnection = dial?.sharedConnection
        moveTimer = nil
        guard let dial, let sharedConnection, let resumable else { return }

        sharedConnection.stallObservers[ObjectIdentifier(self)] = { resumable.suspectPath(silentFor: $0) }
        resumable.watchSize { [self] in scheduleMove(after: .zero) }
        if dial.node.path != nil { resumable.omitIdlePings() }
        if dial.node.path == .detour { scheduleMove(after: Self.detourTime) }
    }

    private func scheduleMove(after delay: TimeAmount) {
        guard !isMoving else { return }
        moveTimer = Timer(on: loop) { [self] in beginMove() }
        moveTimer?.arm(delay)
    }

    /// Dials a WebSocket of its own. The stream carries the connection meanwhile, and stays if the dial fails.
    private func beginMove() {
        moveTimer = nil
        guard lostAt == nil, settings.resumeTimeout > .zero, resumable?.beginMove() == true else {
            return resumable?.cancelMove() ?? ()
        }
        isMoving = true
        isLarge = true

        dialAgent(timeout: min(settings.timeout, Self.maxResumeTime), mayShare: false) { [self] transport in
            nextTransport = transport?.socket
            guard transport != nil, resumable?.hasCarrier == true else { return finishMove() }
            moveTimer = Timer(on: loop) { [self] in finishMove() }
            moveTimer?.arm(Self.maxHandoverTime)
        }
    }

    private func finishMove() {
        isMoving = false
        moveTimer = nil
        dial.take()?.cancel()
        if let socket = nextTransport.take(), !socket.isClosing {
            resumable?.resume(on: socket)
            return watchTransport(of: nil)
        }

        isShutOut = false
        resumable?.cancelMove()
        if resumable?.hasCarrier == false { didLose() }
    }

    /// The bytes that TCP retransmits in vain below the transport.
    private var stuckBytes: Int { sharedConnection?.session?.stuckBytes ?? resumable?.stuckBytes ?? 0 }

    // MARK: Dialling again

    /// Ends the connection if it has lost its carrier, now or later, because this process is about to end. The agent is
    /// told that, so that it does not wait either.
    public func stopResuming() {
        settings.resumeTimeout = .zero
        if lostAt != nil, !isStalled { resumable?.giveUp(.expired) } else { resumable?.leave() }
    }

    /// Ends the connection when the agent has the client's last bytes. Without resumption, only the service's end
    /// proves that.
    func endWithClient() { resumable?.endWithOwnDirection() }

    /// Runs `body` when the agent has learned that the connection has closed, or cannot be reached for a second. The
    /// process must not end before that.
    func afterFarewell(_ body: @escaping () -> Void) {
        if lostAt == nil, !isMoving { body() } else { farewell = body }
    }

    /// A path that breaks at once is not better than none: the limit and the pauses continue.
    private func didLose() {
        // The agent ends the stream when it has the new WebSocket, whose 101 may still be on its way.
        if isMoving { return nextTransport == nil ? () : finishMove() }
        if isStalled { return isStalled = false }  // it dials already
        if let resumed, loop.now - resumed.at < Self.longestPause {
            lostAt = resumed.lostAt
            return retry()
        }
        beginDialling()
    }

    private func didStall() {
        sharedConnection?.didStall(for: resumable?.silence ?? .zero)
        if isMoving {
            finishMove()
            guard sharedConnection != nil else { return }
        }
        guard settings.resumeTimeout > .zero else { return }

        isStalled = true
        settings.server.segmentClamp.didStall(stuckBytes: stuckBytes)
        if let resumed { settings.server.segmentClamp.didStall(afterResumption: loop.now - resumed.at) }
        beginDialling()
    }

    private func didRecover() {
        guard isStalled else { return }
        settings.server.segmentClamp.didRecover(stuckBytes: stuckBytes)
        dial?.cancel()
        dial = nil
        timer?.disarm()
        if hasTold, let lostAt { onResume(loop.now - lostAt + detectionTime) }
        (isStalled, isShutOut, hasTold, lostAt) = (false, false, false, nil)
    }

    private func beginDialling() {
        lostAt = loop.now
        detectionTime = resumable?.silence ?? .zero
        lastFailure = nil
        backoff.reset()
        dialAgain()
    }

    private func dialAgain() {
        let waited = loop.now - (lostAt ?? loop.now)
        let limit = settings.resumeTimeout
        guard waited < limit else { return resumable?.giveUp(.expired) ?? () }

        let timeout = min(settings.timeout, limit - waited, Self.maxResumeTime)
        let mayShare = !isLarge && waited + detectionTime < Self.maxPauseForStream
        dialAgent(timeout: timeout, mayShare: mayShare) { [self] transport in
            guard let (socket, dial) = transport else {
                if isAgentGone { return giveUp() }
                // A token that opens no new connection may still keep the stalled one.
                guard isShutOut, !isStalled else { return retry() }
                denial = lastFailure
                return resumable?.giveUp(.expired) ?? ()
            }
            isStalled = false
            if settings.server.segmentClamp.dialDidSucceed() { onClamp() }
            resumable?.resume(on: socket)
            watchTransport(of: dial)
            hasTold = false
            if let lostAt {
                onResume(loop.now - lostAt + detectionTime)
                resumed = (loop.now, lostAt)
            }
            lostAt = nil
        }
    }

    /// Dials the agent that holds the other end. Passes nil if it was not reached.
    private func dialAgent(
        timeout: TimeAmount, mayShare: Bool,
        completion: @escaping ((socket: Connection, dial: SessionTransportDial)?) -> Void
    ) {
        ticket = ticket.next
        var request: WebSocketRequest
        do throws(DialFailure) {
            request = try settings.request(for: endpoint)
        } catch {
            lastFailure = error
            return completion(nil)
        }
        request.fields.append((String(describing: ResumptionTicket.field), ticket.fieldValue))
        request.handshake.listener = listener
        request.handshake.isLarge = isLarge
        request.timeout = timeout
        dial = SessionTransportDial(request, route: mayShare ? route : nil, on: loop) { [self] result in
            guard let dial = self.dial.take() else { return }
            let isHeld = dial.node.listener == listener
            if case .failure(let failure) = result, let refusal = failure.refusal {
                // A file may get a newer token.
                let lacksToken = refusal.retry == .withNewToken && settings.server.tokenFile.isEmpty
                if refusal.status == 410 { isAgentGone = true }
                isShutOut = !isAgentGone && (refusal.isFinal || lacksToken)
            }
            if case .failure(let failure) = result {
                lastFailure = failure
                settings.server.segmentClamp.dialDidFail(failure)
            }
            guard case .success(let socket) = result else { return completion(nil) }
            if !isHeld { socket.abort() }
            completion(isHeld ? (socket, dial) : nil)
        }
    }

    /// Nobody is left who could be told.
    private func giveUp() {
        lostAt = nil
        resumable?.giveUp(.forgotten)
    }

    private func retry() {
        if !hasTold, let lostAt, loop.now - lostAt >= Self.longestPause {
            hasTold = true
            onInterruption(lastFailure)
        }
        let timer = timer ?? Timer(on: loop) { [unowned self] in dialAgain() }
        self.timer = timer
        timer.arm(nextPause())
    }

    /// The connection has closed. If it has no carrier, the agent does not know that yet, so this dials once more to
    /// tell it.
    private func end() {
        // During a move, the agent may have left the stream before it got the last frames.
        if isMoving, dial?.hasSentRequest == true { lostAt = loop.now }
        if let socket = nextTransport.take() { ResumableConnection.refuse(socket) }

        dial.take()?.cancel()
        watchTransport(of: nil)
        isMoving = false
        timer = nil
        resumable = nil
        onResume = { _ in }
        guard lostAt != nil else { return farewell.take()?() ?? () }

        ticket = ticket.farewell
        // A node has just refused the token, so one is reachable, even if a load balancer now chooses a dead one.
        sendFarewell(retries: isShutOut ? Self.maxRetries : 0)
    }

    private func sendFarewell(retries: Int) {
        lastFailure = nil
        dialAgent(timeout: .seconds(1), mayShare: false) { [self] in
            if let socket = $0?.socket { ResumableConnection.refuse(socket) }
            if retries > 0, settings.resumeTimeout > .zero, lastFailure?.reachedNoNode == true {
                return sendFarewell(retries: retries - 1)
            }

            lostAt = nil
            let farewell = self.farewell
            self.farewell = nil
            farewell?()
        }
    }
}

extension DialFailure {
    /// A node's own errors are final. After a heartbeat, an ingress can only close the connection.
    fileprivate func isOfLostNode(afterHeartbeat: Bool) -> Bool {
        switch reason {
        case .transport: afterHeartbeat
        case .refused(let refusal): !afterHeartbeat && refusal.isForeign && (502...504).contains(refusal.status)
        case .malformed, .invalidUpgrade, .proxy, .unsupported, .token: false
        }
    }

    fileprivate var reachedNoNode: Bool { isOfTransport || isOfLostNode(afterHeartbeat: false) }

    fileprivate var isOfTransport: Bool {
        if case .transport = reason { true } else { false }
    }
}

/// Waits for the agent's first frame on a new transport, and leaves it unread.
private final class ResumptionReplyReader: ConnectionHandler {
    private let socket: Connection
    private let pending: PendingResult<ResumptionReply?>

    /// - Parameter completion: gets nil if no frame arrives.
    init(on socket: Connection, timeout: TimeAmount, completion: @escaping (ResumptionReply?) -> Void) {
        self.socket = socket
        pending = PendingResult(timeout: timeout, on: socket.loop, completion: completion)
        pending.setTimeoutHandler { [self] in pending.complete(with: nil) }
        socket.handler = self
        socket.startReading()
    }

    func cancel() {
        pending.cancel()
        socket.abort()
    }

    func connection(_ connection: Connection, didRead bytes: UnsafeRawBufferPointer) -> Int {
        if let reply = ResumptionReply(bytes) { pending.complete(with: reply) }
        return 0
    }

    func connectionDidEnd(_ connection: Connection) { pending.complete(with: nil) }

    func connectionDidClose(_ connection: Connection, error: EngineError?) { pending.complete(with: nil) }
}
