// SPDX-License-Identifier: MIT
// Decides when and where the TCP sessions of one loop dial their endpoint. Pure; `EndpointConnection` is its shell.

import PikoCore

/// The connection to an endpoint.
///
/// No session dials by itself. It requests a transport, and waits until this machine grants it a route. Without a
/// shared connection, one dial runs for all. That dial carries one session's request and offers streams, so a node
/// without streams simply serves that session. The others then dial too, but paced. A load balancer may have sent
/// the one dial to a frozen node, so a slow dial is hedged: another session dials, and the first connection wins.
///
/// Events only change the state. After each event, and at `deadline`, call `nextAction` until it returns nil.
struct EndpointConnectionStateMachine {
    enum Action: Equatable {
        case grant(EndpointSessionID, TransportRoute)
        /// The request has ended without a result. The session cancels its attempt, if it has one.
        case reject(EndpointSessionID)
        /// Another session's attempt has failed, and this one's would have too. Its request keeps waiting.
        case shareFailure(EndpointSessionID, AttemptFailure)
        /// The request has ended, because the client gave up during an outage.
        case drop(EndpointSessionID)
        /// Close the connection after its last stream.
        case retire(SharedConnectionID)
    }

    struct SharedConnection {
        let id: SharedConnectionID
        let node: String?
        /// The listener that the next session will probably get; nil if that is unknown.
        fileprivate var agent: String?
        fileprivate var hasServed: Bool = false
        /// Since when a response to a new session is missing, if one is due.
        fileprivate var silentSince: Deadline = .distantFuture
        /// On a slow link or CPU, the resumptions of a whole pool at once would time out.
        fileprivate var resumeLimit: AdaptiveDialLimit = AdaptiveDialLimit(32...512, first: 64, slow: .seconds(1))

        /// - Parameter agent: the endpoint's only listener, if the node has named one.
        init(id: SharedConnectionID, node: String?, agent: String?) {
            self.id = id
            self.node = node
            self.agent = agent
        }
    }

    private enum State {
        case disconnected
        case dialling(EndpointSessionID, until: Deadline)
        case connected(SharedConnection)
        /// The session that `current` has refused tries another node. The others keep using `current`.
        case replacing(current: SharedConnection, EndpointSessionID, candidate: SharedConnection?, until: Deadline)
        /// The server responds, but shares no connection.
        case unshared
    }

    private struct Request {
        let need: TransportNeed
        let serial: Int
        /// nil while the request waits. `lastSerial` is the newest request when the attempt began.
        var attempt: (route: TransportRoute, since: Deadline, lastSerial: Int)?
    }

    /// How long other sessions wait for one dial.
    private static let maxDialTime: TimeAmount = .seconds(5)
    private static let hedgeDelay: TimeAmount = .seconds(1)
    /// Between two successes. If so many hedges get no response either, the path is down or slow.
    private static let maxHedges: UInt64 = 2
    /// A dead connection delivers its requests when the path returns, perhaps long after their clients gave up. So
    /// after `maxSilence` without a response, it gets no more than this many.
    private static let maxUnanswered: Int = 32
    private static let maxSilence: TimeAmount = .seconds(1)
    private static let earlyBytesPause: TimeAmount = .minutes(1)
    private static let sharingPause: TimeAmount = .minutes(10)

    private var state: State = .disconnected
    private var requests: [EndpointSessionID: Request] = [:]
    private var lastSerial: Int = 0
    /// They take turns.
    private var queues: [TransportQueue] = []
    /// The new sessions whose clients have ended without a byte.
    private var abandoned: Set<EndpointSessionID> = []
    private var actions: ArraySlice<Action> = []

    private var backoff: SharedBackoff = SharedBackoff()
    private var random: SeededRandomGenerator
    private var hedges: UInt64 = 0
    private var socketDials: Int = 0
    private var socketLimit: AdaptiveDialLimit = .forHandshakes

    /// The path counts as down until it works again, or until the next dial would have shown that it does not.
    private var downUntil: Deadline = .distantPast
    private var earlyBytesPausedUntil: Deadline = .distantPast
    private var sharingPausedUntil: Deadline
    /// False if the last session could not resume. Such a session could not leave a broken shared connection.
    private var agentResumes: Bool = true
    /// UDP sessions never resume, and need not: the client's next packet starts a new one.
    private let carriesUDP: Bool

    init(sharesConnections: Bool, carriesUDP: Bool = false, seed: UInt64) {
        self.carriesUDP = carriesUDP
        sharingPausedUntil = sharesConnections ? .distantPast : .distantFuture
        random = SeededRandomGenerator(seed: seed)
    }

    /// The shared connection in which new streams open.
    private(set) var current: SharedConnection? {
        get {
            switch state {
            case .connected(let current), .replacing(let current, _, _, _): current
            case .disconnected, .dialling, .unshared: nil
            }
        }
        set {
            guard let newValue else { return }
            guard case .replacing(_, let session, let candidate, let until) = state else {
                state = .connected(newValue)
                return
            }
            state = .replacing(current: newValue, session, candidate: candidate, until: until)
        }
    }

    private var nextHedge: Deadline? {
        guard case .dialling(_, let until) = state, hedges < Self.maxHedges else { return nil }
        return until - Self.maxDialTime + Self.hedgeDelay * (hedges + 1)
    }

    /// When `nextAction` may have an action without a further event.
    func deadline(now: Deadline) -> Deadline? {
        var earliest: Deadline?
        func consider(_ time: Deadline) {
            if time > now { earliest = min(time, earliest ?? time) }
        }

        for queue in queues where !queue.waiting.isEmpty {
            if queue.mode != .flowing { consider(queue.backoff.retryAt) }
            if let nextHedge { consider(nextHedge) }
            switch state {
            case .disconnected: consider(backoff.retryAt)
            case .dialling(_, let until), .replacing(_, _, _, let until): consider(until)
            case .connected, .unshared: break
            }
        }
        return earliest
    }

    // MARK: Events of sessions

    /// - Parameter isRetry: the session's last resumption has failed, or has not lasted.
    mutating func request(_ need: TransportNeed, for session: EndpointSessionID, isRetry: Bool, now: Deadline) {
        assert(requests[session] == nil, "a session has one request at a time")
        lastSerial += 1
        requests[session] = Request(need: need, serial: lastSerial)
        let index: Int = queueIndex(for: need)
        queues[index].waiting.append((session, lastSerial))

        if isRetry {
            if queues[index].mode == .flowing { queues[index].mode = .probing }
            queues[index].backoff.pause(now: now, using: &random)
        }
        // An interruption puts the server in doubt.
        if need.isResumption, case .unshared = state, socketDials == 0 { state = .disconnected }
        if abandoned.contains(session) { dropIfDown(session, now: now) }
    }

    mutating func withdrawRequest(of session: EndpointSessionID, now: Deadline) {
        if removeRequest(of: session) != nil { endDial(of: session, now: now) }
    }

    /// Whether the client of a new session has ended without a byte. Pass false when the session is no longer new.
    mutating func setAbandoned(_ isAbandoned: Bool, session: EndpointSessionID, now: Deadline) {
        guard isAbandoned else {
            _ = abandoned.remove(session)
            return
        }
        abandoned.insert(session)
        dropIfDown(session, now: now)
    }

    /// Early bytes may be why a response is missing, if the path drops large packets.
    mutating func pauseEarlyBytes(now: Deadline) { earlyBytesPausedUntil = now + Self.earlyBytesPause }

    /// The process is about to end, so its farewells cannot wait.
    mutating func skipBackoff(now: Deadline) { backoff.retryAt = min(backoff.retryAt, now) }

    // MARK: Results of attempts

    /// The node still waits for the agent. So it has declined an offer of streams, which it would accept at once.
    mutating func heartbeatReceived(for session: EndpointSessionID, now: Deadline) {
        if case .dialling(session, _) = state { state = .unshared }
        recordResponse(on: requests[session]?.attempt?.route, now: now)
    }

    /// - Parameter session: whose dial has made the offer; nil for the check of an endpoint.
    mutating func offerAccepted(_ connection: SharedConnection, for session: EndpointSessionID?, now: Deadline) {
        downUntil = .distantPast
        switch state {
        case .replacing(let current, let refused, nil, let until) where refused == session:
            state = .replacing(current: current, refused, candidate: connection, until: until)
            guard connection.node == nil || connection.node != current.node else { return reject(refused, now: now) }
            return grant(.stream(connection.id, earlyBytesAgent: nil), to: refused, now: now)
        case .connected, .replacing: actions.append(.retire(connection.id))
        case .disconnected, .dialling, .unshared: state = .connected(connection)
        }
        if let session, let current { grant(stream(in: current, now: now), to: session, now: now) }
        if exchange(&hedges, with: 0) > 0 { repeatResumptions(now: now) { $0 == .socket(offersStreams: true) } }
    }

    /// - Parameter listener: the agent's listener that holds the session; nil if the session cannot resume.
    mutating func attemptSucceeded(for session: EndpointSessionID, listener: String?, now: Deadline) {
        guard let request = removeRequest(of: session), let attempt = request.attempt else { return }
        let shared: SharedConnectionID? = attempt.route.sharedConnection
        queues[queueIndex(for: request.need)].mode = .flowing

        switch state {
        case .replacing(let current, session, let candidate, _):
            actions.append(.retire(current.id))
            state = candidate.map(State.connected) ?? .unshared
            backoff.pause(now: now, using: &random)
        case .disconnected, .dialling: if shared == nil, request.need.mayUseStream { state = .unshared }
        case .connected, .replacing, .unshared: break
        }

        recordResponse(on: attempt.route, now: now)
        if shared == nil {
            hedges = 0
            socketLimit.dialDidEnd(after: now - attempt.since)
        }
        if shared == current?.id {
            current?.hasServed = true
            if !request.need.isOfNewSession { current?.resumeLimit.dialDidEnd(after: now - attempt.since) }
        }
        if request.need.isOfNewSession { recordAgent(listener, now: now) }
    }

    mutating func attemptFailed(for session: EndpointSessionID, _ failure: AttemptFailure, now: Deadline) {
        guard let request = removeRequest(of: session), let attempt = request.attempt else { return }
        let need: TransportNeed = request.need
        if !failure.reachedNoNode, failure != .unread { recordResponse(on: attempt.route, now: now) }

        if need.isResumption {
            let index: Int = queueIndex(for: need)
            if failure == .denied {
                // Each session needs a denial of its own, because the rules can differ by target.
                queues[index].mode = .flowing
            } else if failure == .agentGone || queues[index].running == 0 {
                share(failure, upTo: lastSerial) { $0 == need }
            }
        }

        if case .replacing(_, session, _, _) = state {
            endDial(of: session, now: now)
        } else if let shared = attempt.route.sharedConnection {
            streamFailed(in: shared, failure, need: need, now: now)
        } else if need == .move {
            // The next ones would get no connection either.
            for other in waitingSessions(upTo: lastSerial, where: { $0 == .move }) { reject(other, now: now) }
        } else if need.mayUseStream {
            // A request that is newer than the dial waits for the next one, so that no client gets an outdated error.
            let serial: Int = failure == .silent ? lastSerial : attempt.lastSerial
            dialFailed(for: session, failure, need: need, lastSerial: serial, now: now)
        }
    }

    private mutating func streamFailed(
        in shared: SharedConnectionID, _ failure: AttemptFailure, need: TransportNeed, now: Deadline
    ) {
        switch failure {
        // The timeout of a farewell is too short to prove a stall.
        case .silent: if need != .farewell { connectionStalled(shared, now: now) }
        case .unread: connectionEnded(shared, now: now)
        case .tokenFromIngress:
            sharingPausedUntil = max(sharingPausedUntil, now + Self.sharingPause)
            connectionEnded(shared, now: now)
        case .offline, .unavailable, .agentLost, .refused:
            if need.isResumption { queues[queueIndex(for: need)].mode = .refused(by: shared) }
        case .unreachable, .nodeLost, .agentGone, .denied: break
        }
    }

    private mutating func dialFailed(
        for session: EndpointSessionID, _ failure: AttemptFailure, need: TransportNeed, lastSerial: Int, now: Deadline
    ) {
        switch state {
        case .dialling(session, _), .unshared: state = .disconnected
        case .dialling, .disconnected, .connected, .replacing: return
        }

        if failure.reachedNoNode {
            backoff.pause(now: now, using: &random)
            socketLimit = .forHandshakes
            recordOutage(now: now)
            share(failure, upTo: lastSerial) { $0.mayUseStream && !($0 == need && need.isResumption) }
        } else if failure == .offline, need.isOfNewSession {
            backoff.pause(now: now, using: &random)
            share(failure, upTo: lastSerial) { $0.isOfNewSession }
        } else if !need.isResumption || failure == .denied {
            state = .unshared
        }
    }

    // MARK: Events of shared connections

    /// The connection has closed, or takes no more streams.
    mutating func connectionEnded(_ id: SharedConnectionID, now: Deadline) {
        switch state {
        case .connected(let current) where current.id == id:
            state = .disconnected
            if !current.hasServed { backoff.pause(now: now, using: &random) }
        case .replacing(let current, let session, let candidate, let until) where current.id == id:
            state = candidate.map(State.connected) ?? .dialling(session, until: until)
        case .replacing(_, let session, let candidate?, _) where candidate.id == id:
            return endDial(of: session, now: now)
        default: return
        }
        actions.append(.retire(id))
    }

    /// The connection, or one of its streams, does not respond.
    mutating func connectionStalled(_ id: SharedConnectionID, now: Deadline) {
        guard id == current?.id else { return connectionEnded(id, now: now) }
        connectionEnded(id, now: now)
        if current == nil { recordOutage(now: now) }
        repeatResumptions(now: now) { $0?.sharedConnection == id }
    }

    /// A resumption is safe to repeat, so it need not wait for its timeout.
    private mutating func repeatResumptions(now: Deadline, where isStuck: (TransportRoute?) -> Bool) {
        let stuck = requests.filter { $1.need.isResumption && isStuck($1.attempt?.route) }
        for session in stuck.keys.sorted() { reject(session, now: now) }
    }

    /// Later sessions dial WebSockets of their own.
    mutating func stopSharing(now: Deadline) {
        sharingPausedUntil = .distantFuture
        while let current { connectionEnded(current.id, now: now) }
    }

    // MARK: Scheduling

    mutating func nextAction(now: Deadline) -> Action? {
        switch state {
        case .dialling(let session, let until), .replacing(_, let session, _, let until):
            guard now >= until else { break }
            endDial(of: session, now: now)
            if current == nil { recordOutage(now: now) }
        case .disconnected, .connected, .unshared: break
        }

        var index: Int = 0
        while actions.isEmpty, index < queues.count {
            while let first = queues[index].waiting.first, requests[first.session]?.serial != first.serial {
                queues[index].waiting.removeFirst()
            }
            if queues[index].isUnused(now: now) {
                queues.remove(at: index)
            } else if let first = queues[index].waiting.first, let route = route(for: first.session, index, now: now) {
                queues[index].waiting.removeFirst()
                grant(route, to: first.session, now: now)
                if queues.count > 1 { queues.append(queues.remove(at: index)) }
            } else {
                index += 1
            }
        }
        return actions.popFirst()
    }

    /// Returns the route for the first session of a queue; nil if it has to wait, or was rejected.
    private mutating func route(for session: EndpointSessionID, _ index: Int, now: Deadline) -> TransportRoute? {
        let need: TransportNeed = queues[index].need
        let hasRoom: Bool = socketDials < socketLimit.count
        guard need.mayUseStream else { return hasRoom ? .socket(offersStreams: false) : nil }

        if case .refused(let refuser) = queues[index].mode {
            queues[index].mode = .probing
            if let route = beginReplacing(refuser, for: session, now: now) { return route }
        }
        if case .openElsewhere(let refuser) = need, refuser == current?.id {
            if let route = beginReplacing(refuser, for: session, now: now) { return route }
            if case .connected = state { reject(session, now: now) }
            return nil
        }

        // A node that denies an offer of streams would not pass the farewell on.
        let offersStreams: Bool = need != .farewell && agentResumes && now >= sharingPausedUntil
        let socket: TransportRoute = .socket(offersStreams: offersStreams)
        if let nextHedge, now >= nextHedge {
            hedges += 1
            return socket
        }

        guard queues[index].isReady(now: now) else { return nil }
        switch state {
        case .disconnected:
            guard now >= backoff.retryAt else { return nil }
            state = .dialling(session, until: now + Self.maxDialTime)
            return socket
        case .dialling: return nil
        case .unshared: return hasRoom ? socket : nil
        case .connected(let shared), .replacing(let shared, _, _, _):
            let running: Int = queues[index].running
            guard need.isOfNewSession else {
                return running < shared.resumeLimit.count ? stream(in: shared, now: now) : nil
            }
            guard running < Self.maxUnanswered || now - shared.silentSince < Self.maxSilence else { return nil }
            if running == 0 || shared.silentSince > now { current?.silentSince = now }
            return stream(in: shared, now: now)
        }
    }

    private mutating func beginReplacing(
        _ refuser: SharedConnectionID, for session: EndpointSessionID, now: Deadline
    ) -> TransportRoute? {
        guard case .connected(let current) = state, current.id == refuser, now >= backoff.retryAt else { return nil }
        state = .replacing(current: current, session, candidate: nil, until: now + Self.maxDialTime)
        return .socket(offersStreams: true)
    }

    /// If other sessions wait for this one's dial, they stop waiting, and the backoff takes a step.
    private mutating func endDial(of session: EndpointSessionID, now: Deadline) {
        switch state {
        case .dialling(session, _): state = .disconnected
        case .replacing(let current, session, let candidate, _):
            state = .connected(current)
            if let candidate { actions.append(.retire(candidate.id)) }
        default: return
        }
        backoff.pause(now: now, using: &random)
    }

    private func stream(in connection: SharedConnection, now: Deadline) -> TransportRoute {
        .stream(connection.id, earlyBytesAgent: now >= earlyBytesPausedUntil ? connection.agent : nil)
    }

    // MARK: Requests

    private mutating func queueIndex(for need: TransportNeed) -> Int {
        if let index = queues.firstIndex(where: { $0.need == need }) { return index }
        queues.append(TransportQueue(need: need))
        return queues.count - 1
    }

    private mutating func grant(_ route: TransportRoute, to session: EndpointSessionID, now: Deadline) {
        guard var request = removeRequest(of: session) else { return }
        request.attempt = (route, now, lastSerial)
        requests[session] = request
        queues[queueIndex(for: request.need)].running += 1
        if case .socket = route { socketDials += 1 }
        actions.append(.grant(session, route))
    }

    private mutating func removeRequest(of session: EndpointSessionID) -> Request? {
        guard let request = requests.removeValue(forKey: session) else { return nil }
        if let attempt = request.attempt {
            queues[queueIndex(for: request.need)].running -= 1
            if case .socket = attempt.route { socketDials -= 1 }
        }
        return request
    }

    private mutating func reject(_ session: EndpointSessionID, now: Deadline) {
        actions.append(.reject(session))
        withdrawRequest(of: session, now: now)
    }

    private func waitingSessions(upTo serial: Int, where matches: (TransportNeed) -> Bool) -> [EndpointSessionID] {
        var sessions: [EndpointSessionID] = []
        for queue in queues where matches(queue.need) {
            for entry in queue.waiting where entry.serial <= serial && requests[entry.session]?.serial == entry.serial {
                sessions.append(entry.session)
            }
        }
        return sessions
    }

    private mutating func share(_ failure: AttemptFailure, upTo serial: Int, with matches: (TransportNeed) -> Bool) {
        for session in waitingSessions(upTo: serial, where: matches) { actions.append(.shareFailure(session, failure)) }
    }

    // MARK: What attempts have shown

    private mutating func recordResponse(on route: TransportRoute?, now: Deadline) {
        downUntil = .distantPast
        if route?.sharedConnection == current?.id { current?.silentSince = now }
    }

    private mutating func recordAgent(_ listener: String?, now: Deadline) {
        // If the endpoint has several agents, nodes deliver no early bytes, and a session with them cannot fail over.
        if let agent = current?.agent, agent != listener { pauseEarlyBytes(now: now) }
        current?.agent = listener
        agentResumes = listener != nil || carriesUDP
        if !agentResumes, let current { connectionEnded(current.id, now: now) }
    }

    private mutating func recordOutage(now: Deadline) {
        downUntil = now + Self.maxDialTime * 2
        for session in abandoned.sorted() { dropIfDown(session, now: now) }
    }

    /// A database counts such a connection as a failed login. Without piko, it would not have seen it.
    private mutating func dropIfDown(_ session: EndpointSessionID, now: Deadline) {
        guard now < downUntil, let request = requests[session], request.attempt == nil else { return }
        requests[session] = nil
        actions.append(.drop(session))
    }
}

extension TransportNeed {
    fileprivate var mayUseStream: Bool { self != .move && self != .openWithoutStream }

    fileprivate var isResumption: Bool {
        if case .resume = self { true } else { false }
    }

    fileprivate var isOfNewSession: Bool {
        switch self {
        case .open, .openElsewhere, .openWithoutStream: true
        case .resume, .move, .farewell: false
        }
    }
}
