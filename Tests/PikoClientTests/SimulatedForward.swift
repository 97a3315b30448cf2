// SPDX-License-Identifier: MIT
// A second shell around a forward's two state machines, with a network, three nodes and their agents in virtual time.

import PikoCore
import PikoEngine
import Testing

@testable import PikoClient

final class SimulatedForward {
    typealias Machine = EndpointSessionStateMachine

    enum Fault: CaseIterable {
        /// All connections are reset. Then dials are refused, or get a 503 of the ingress.
        case cut, noBackend
        /// The same, but a gateway responds with a 410 page or a JSON 403 of its own.
        case gatewayGone, gatewayForbids
        /// Nothing arrives. Afterwards the old connections work again, or stay dead.
        case stall, blackHole
        /// The sessions lose their transports, and the nodes refuse them. The shared connection stays.
        case agentsOffline, firstAgentOffline, tokenExpired
        /// The same, but only the node of the shared connection refuses them. The balancer has taken it out.
        case partition
    }

    /// A TCP connection. It is dead once the forward's `epoch` has changed.
    struct Link {
        let node: Int
        let epoch: Int
        var shared: SharedConnectionID?
    }

    final class Session {
        let id: Int
        let sendsEarlyBytes: Bool
        var machine: Machine
        var timerAt: Deadline?
        var ticket = 0
        var attempt: (serial: Int, earlyBytesAgent: String?)?
        var newTransport: (link: Link, reply: ResumptionReply)?
        var transport: Link?
        var listener: String?

        /// The connections on which the service has received the client's first bytes.
        var ticketsWithFirstBytes: Set<Int> = []
        var serviceConnections = 0
        var opens = 0
        var wasAborted = false
        var outcomes: [Machine.Outcome] = []

        init(id: Int, sendsEarlyBytes: Bool, now: Deadline) {
            self.id = id
            self.sendsEarlyBytes = sendsEarlyBytes
            machine = Machine(timeout: .seconds(30), resumeTimeout: .minutes(2), now: now)
        }
    }

    var agents = ["a"]
    var serverShares = true
    var allowsMoves = true
    /// So many of the next dials reach a frozen node.
    var frozenDials = 0
    var handshake = TimeAmount.milliseconds(100)
    var latency = TimeAmount.milliseconds(30)
    var random: SeededRandomGenerator

    private(set) var sessions: [Session] = []
    /// The WebSockets that were dialled, except for moves, and the streams that were opened.
    private(set) var dials = 0
    private(set) var streams = 0
    private(set) var moves = 0
    private(set) var now = Deadline(uptime: .hours(1))

    private var machine: EndpointConnectionStateMachine
    private var timerAt: Deadline?
    /// By tick of 10 ms.
    private var events: [UInt64: [() -> Void]] = [:]
    private var fault: Fault?
    private var partitioned: Int?
    private var epoch = 0
    private var serial = 0
    private var shared: [SharedConnectionID: Link] = [:]
    /// The agents' tables, by ticket.
    private var held: [Int: String] = [:]
    private var disowned: Set<Int> = []

    init(seed: UInt64) {
        random = SeededRandomGenerator(seed: seed)
        machine = EndpointConnectionStateMachine(sharesConnections: true, seed: seed)
    }

    var working: [Session] { sessions.filter { $0.transport.map(works) == true && !$0.machine.isInterrupted } }

    // MARK: What tests do

    func after(_ delay: TimeAmount, _ event: @escaping () -> Void) {
        events[((now + max(delay, .milliseconds(1))).uptime.milliseconds + 9) / 10, default: []].append(event)
    }

    /// Drops the pending events, which retain the simulation.
    func shutDown() { events = [:] }

    func advance(_ time: TimeAmount) {
        let end = now + time
        while now < end {
            now += .milliseconds(10)
            guard let due = events.removeValue(forKey: now.uptime.milliseconds / 10) else { continue }
            for event in due { event() }
        }
    }

    @discardableResult
    func connect(sendsEarlyBytes: Bool = false) -> Session {
        let session = Session(id: sessions.count, sendsEarlyBytes: sendsEarlyBytes, now: now)
        sessions.append(session)
        handle(session) { _, _ in [.request(.open)] }
        return session
    }

    func abandon(_ session: Session) {
        guard session.opens == 0, session.outcomes.isEmpty else { return }
        machine.setAbandoned(true, session: session.id, now: now)
        run()
    }

    func beginTransfer(_ session: Session) {
        if session.transport?.shared != nil { handle(session) { $0.transferIsLarge(now: $1) } }
    }

    func close(_ session: Session) {
        session.transport = nil
        handle(session) { session.opens == 0 ? $0.cancel() : $0.closed(hasSentRequest: true, now: $1) }
    }

    /// Returns when the fault is over.
    func suffer(_ fault: Fault, for time: TimeAmount) {
        self.fault = fault
        switch fault {
        case .cut, .noBackend, .gatewayGone, .gatewayForbids:
            epoch += 1
            let running = sessions.filter { $0.attempt != nil }.map { ($0, $0.attempt?.serial) }
            for id in shared.keys.sorted() { machine.connectionEnded(id, now: now) }
            for (session, serial) in running where session.attempt?.serial == serial { fail(session, .nodeLost) }
            loseTransports { _ in true }
        case .stall, .blackHole:
            if fault == .blackHole { epoch += 1 }
            after(.seconds(5), detectStalls)
        case .agentsOffline, .tokenExpired: loseTransports { _ in true }
        case .firstAgentOffline: loseTransports { $0.listener == "a" }
        case .partition:
            partitioned = machine.current.flatMap { shared[$0.id]?.node }
            loseTransports { $0.transport?.node == partitioned && $0.id % 2 == 1 }
        }

        advance(time)
        self.fault = nil
        partitioned = nil
        for session in sessions where session.transport.map(works) == true {
            handle(session) { $0.transportRecovered(now: $1) }
        }
    }

    private func loseTransports(where matches: (Session) -> Bool) {
        for session in sessions where session.transport != nil && matches(session) { loseTransport(of: session) }
        run()
    }

    private func loseTransport(of session: Session) {
        session.transport = nil
        handle(session) { $0.transportLost(silence: .zero, now: $1) }
    }

    private func detectStalls() {
        for (id, link) in shared.sorted(by: { $0.key < $1.key }) where !works(link) {
            machine.connectionStalled(id, now: now)
        }
        run()
        for session in sessions where session.transport.map(works) == false {
            handle(session) { $0.transportStalled(silence: .seconds(5), now: $1) }
        }
    }

    // MARK: The shell

    private func handle(_ session: Session, _ event: (inout Machine, Deadline) -> [Machine.Action]) {
        apply(session, event)
        run()
    }

    private func apply(_ session: Session, _ event: (inout Machine, Deadline) -> [Machine.Action]) {
        for action in event(&session.machine, now) { perform(action, for: session) }
        let deadline = session.machine.deadline
        guard exchange(&session.timerAt, with: deadline) != deadline, let deadline else { return }
        after(deadline - now) { [self] in
            if session.timerAt == deadline { handle(session) { $0.timedOut(now: $1) } }
        }
    }

    private func run() {
        while let action = machine.nextAction(now: now) {
            switch action {
            case .grant(let id, let route): apply(sessions[id]) { $0.granted(route, now: $1) }
            case .reject(let id): apply(sessions[id]) { $0.rejected(now: $1) }
            case .shareFailure(let id, let failure): apply(sessions[id]) { $0.failureShared(failure, now: $1) }
            case .drop(let id): apply(sessions[id]) { machine, _ in machine.cancel() }
            case .retire(let id): #expect(shared.removeValue(forKey: id) != nil, "retired twice")
            }
        }
        let deadline = machine.deadline(now: now)
        guard exchange(&timerAt, with: deadline) != deadline, let deadline else { return }
        after(deadline - now) { [self] in if timerAt == deadline { run() } }
    }

    private func perform(_ action: Machine.Action, for session: Session) {
        switch action {
        case .request(let need, let isRetry): machine.request(need, for: session.id, isRetry: isRetry, now: now)
        case .withdraw:
            session.attempt = nil
            machine.withdrawRequest(of: session.id, now: now)
        case .dial(let upgrade, let route, let timeout): dial(upgrade, route, timeout: timeout, for: session)
        case .timeOutAttempt: fail(session, .silent)
        case .pauseEarlyBytes: machine.pauseEarlyBytes(now: now)
        case .readReply: apply(session) { $0.replyReceived(session.newTransport?.reply, now: $1) }
        case .closeTransport, .refuseTransport: session.newTransport = nil
        case .open:
            session.opens += 1
            session.ticketsWithFirstBytes.insert(session.ticket)
            session.transport = session.newTransport.take()?.link
            machine.setAbandoned(false, session: session.id, now: now)
        case .resume:
            session.transport = session.newTransport.take()?.link
            if session.transport.map(works) == false { after(.seconds(5), detectStalls) }
        case .abort:
            session.wasAborted = true
            after(.zero) { [self] in close(session) }
        case .finish(let outcome): session.outcomes.append(outcome)
        case .cancelMove, .leave, .reportInterruption, .reportResumption: break
        }
    }

    private func fail(_ session: Session, _ failure: AttemptFailure) {
        let agent = session.attempt.take()?.earlyBytesAgent
        machine.attemptFailed(for: session.id, failure, now: now)
        handle(session) { $0.attemptFailed(failure, earlyBytesAgent: agent, now: $1) }
    }

    // MARK: The network, the nodes and the agents

    private enum Response {
        case failure(AttemptFailure)
        case sharing
        case upgraded(listener: String, ResumptionReply)
    }

    private func works(_ link: Link) -> Bool { link.epoch == epoch && fault != .stall && fault != .blackHole }

    private func dial(_ upgrade: Machine.Upgrade, _ route: TransportRoute, timeout: TimeAmount, for session: Session) {
        if session.attempt != nil { Issue.record("two attempts at once") }
        serial += 1
        if upgrade == .open { session.ticket = serial }
        let (serial, ticket) = (serial, session.ticket)

        var link = Link(node: (0..<3).filter { $0 != partitioned }.randomElement(using: &random)!, epoch: epoch)
        var earlyBytesAgent: String?
        if case .stream(let id, let agent) = route {
            streams += 1
            link = shared[id] ?? Link(node: 0, epoch: -1)
            if upgrade == .open, session.sendsEarlyBytes { earlyBytesAgent = agent }
        } else if case .move = upgrade {
            moves += 1
        } else {
            dials += 1
        }
        session.attempt = (serial, earlyBytesAgent)
        after(timeout) { [self] in if session.attempt?.serial == serial { fail(session, .silent) } }
        if route.sharedConnection == nil, frozenDials > 0 {
            frozenDials -= 1
            return
        }

        // A request in a stream arrives even if it was cancelled, and also after a stall.
        func arrive() {
            guard link.epoch == epoch, link.shared != nil || session.attempt?.serial == serial else { return }
            guard works(link) else { return after(.seconds(1), arrive) }
            let response =
                refusal(of: upgrade, at: link).map(Response.failure)
                ?? (route == .socket(offersStreams: true) && serverShares
                    ? .sharing : serve(upgrade, ticket: ticket, earlyBytesAgent: earlyBytesAgent, for: session))
            after(latency) { [self] in
                if session.attempt?.serial == serial, works(link) { receive(response, on: link, for: session) }
            }
        }
        after(link.shared == nil ? handshake + latency : latency, arrive)
    }

    private var onlineAgents: [String] {
        fault == .agentsOffline ? [] : fault == .firstAgentOffline ? Array(agents.dropFirst()) : agents
    }

    private func refusal(of upgrade: Machine.Upgrade, at link: Link) -> AttemptFailure? {
        let context = AttemptContext(isStream: link.shared != nil, hasServed: true, mayRenewToken: true)
        return error(of: upgrade, at: link).map(context.classify)
    }

    private func error(of upgrade: Machine.Upgrade, at link: Link) -> DialFailure? {
        func response(_ status: Int, _ body: String = "") -> DialFailure {
            .refused(Refusal(status: status, body: Array(body.utf8), mayHaveGateway: true))
        }

        if fault == .cut { return .transport(.closed) }
        if fault == .noBackend { return response(503) }
        if fault == .gatewayGone { return response(410, "<h1>Gone</h1>") }
        if fault == .gatewayForbids { return response(403, #"{"error":"Forbidden"}"#) }
        if fault == .tokenExpired { return response(401, #"{"error":"expired token"}"#) }
        if case .move = upgrade, !allowsMoves { return response(503) }
        guard onlineAgents.isEmpty || link.node == partitioned else { return nil }
        return response(502, #"{"error":"\#(upgrade == .open ? "no available upstreams" : "upstream unreachable")"}"#)
    }

    private func serve(_ upgrade: Machine.Upgrade, ticket: Int, earlyBytesAgent: String?, for session: Session)
        -> Response
    {
        switch upgrade {
        case .open:
            guard !disowned.contains(ticket) else { return .failure(.unavailable) }
            let agent = onlineAgents.randomElement(using: &random)!
            held[ticket] = agent
            session.serviceConnections += 1
            if [earlyBytesAgent] == onlineAgents { session.ticketsWithFirstBytes.insert(ticket) }
            return .upgraded(listener: agent, .continues)
        case .resume(let listener), .move(let listener), .farewell(let listener):
            guard onlineAgents.contains(listener) else { return .failure(.unavailable) }
            if held[ticket] != listener { disowned.insert(ticket) }
            // The agent ends the old transport, before or after the response arrives.
            if let old = session.transport, old.shared != nil, upgrade == .move(listener: listener) {
                after(.random(in: .zero...(latency * 2), using: &random)) { [self] in
                    if session.transport?.shared == old.shared, works(old) { loseTransport(of: session) }
                }
            }
            return .upgraded(listener: listener, held[ticket] == listener ? .continues : .neverBegan)
        }
    }

    private func receive(_ response: Response, on link: Link, for session: Session) {
        switch response {
        case .failure(let failure): fail(session, failure)
        case .sharing:
            serial += 1
            session.attempt = nil
            shared[serial] = Link(node: link.node, epoch: link.epoch, shared: serial)
            let agent = onlineAgents.count == 1 ? onlineAgents[0] : nil
            machine.offerAccepted(.init(id: serial, node: "\(link.node)", agent: agent), for: session.id, now: now)
            run()
        case .upgraded(let listener, let reply):
            session.attempt = nil
            session.listener = listener
            session.newTransport = (link, reply)
            machine.attemptSucceeded(for: session.id, listener: listener, now: now)
            handle(session) { $0.attemptSucceeded(listener: listener, now: $1) }
        }
    }
}
