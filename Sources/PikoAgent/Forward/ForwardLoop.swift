// SPDX-License-Identifier: MIT
// The part of a forward that lives on one worker loop: its listeners and open connections. Loop-confined. Each client
// connection is joined to a WebSocket to the server's proxy port; flows copy the payload.

import PikoClient
import PikoCore
import PikoEngine
import PikoRuntime

/// The forward's state on one worker loop.
final class ForwardLoop: EndingLoop {
    let loop: EventLoop
    private let openConnections = OpenConnections()
    private var forwarded: [ObjectIdentifier: ForwardedConnection] = [:]
    private var configuration: ForwardConfiguration
    /// Used if the server's URL is https, which may change with a configuration reload.
    private let tls: TLSIdentity
    private let log: Log
    private let shared: ForwardSharedState
    /// By the ids of ForwardPorts.
    private var ports: [Int: LocalPort] = [:]
    private let packetClients = OpenConnections()
    /// Asks the server about the endpoints of new ports, one after the other.
    private var probe: WebSocketDial?
    private var unprobed: [ForwardPortConfiguration] = []
    /// Runs when all endpoints have agents.
    private var onReachable: (() -> Void)?
    /// Time until a server that was not reached is asked again, for `piko forward status`.
    private static let pause: TimeAmount = .seconds(10)
    /// What a proxy, which may have no ports, can ask about: the route of its last client.
    private var lastRoute: ForwardPortConfiguration?
    private var nextProbe: Timer?
    private var waitTimer: Timer?
    private var lastInterruption: Deadline = .distantPast
    private var nextDescriptorWarning: Deadline = .distantPast
    private var isStopping = false
    private var random = SeededRandomGenerator(seed: .random(in: 0 ... .max))
    /// On the first loop of `piko forward proxy`.
    var proxy: ForwardProxy?
    /// On the first loop of `piko forward network`.
    private(set) var network: NetworkForward?
    private let sharedConnections = EndpointConnectionPool()
    private let sharedUDPConnections = EndpointConnectionPool(carriesUDP: true)

    init(loop: EventLoop, configuration: ForwardConfiguration, tls: TLSIdentity, shared: ForwardSharedState) {
        self.shared = shared
        self.tls = tls
        self.loop = loop
        self.configuration = configuration
        log = shared.log.named("forward")
        openConnections.onEmpty = { shared.mainThread.wake() }
    }

    /// Applies a new configuration to later connections.
    func configure(_ configuration: ForwardConfiguration) {
        self.configuration = configuration
        sharedConnections.retireAll()
        sharedUDPConnections.retireAll()
    }

    var status: ForwardStatusSnapshot { ForwardStatusSnapshot(connect: configuration.connect, ports: ports) }

    var sessionCounts: (open: Int, interrupted: Int) {
        (forwarded.values.count(where: \.isOpen), forwarded.values.count(where: \.isInterrupted))
    }

    func add(_ port: LocalPort, as id: Int) { ports[id] = port }

    func listen(port id: Int, at address: SocketAddress, isShared: Bool) throws(EngineError) {
        guard let port = ports[id] else { return }
        let onLimit = configuration.amplificationReporter(
            at: address, endpoint: port.endpoint, to: log, names: shared.names)
        try port.listen(at: address, isShared: isShared, on: loop, onLimit: onLimit) { [unowned self] in
            if port.isTemporary, let command = configuration.command,
                !shared.users.admits($0, of: port.service, mayOnlySend: !command.isDatabaseClient)
            {
                return $0.abort()
            }
            if port.service == .udp { acceptUDP($0, at: port) } else { accept($0, at: port) }
        }
        port.reportRefusals { [unowned self, unowned port] in didRefuseClient(of: port.endpoint) }
    }

    /// No descriptor was left for a client. One that only sends does not notice its reset.
    func didRefuseClient(of endpoint: String) {
        shared.didAcceptClient()
        shared.recordLostUpload(to: endpoint)
        shared.counters.count(.descriptors)
        guard loop.now >= nextDescriptorWarning else { return }

        nextDescriptorWarning = loop.now + Self.pause
        log.warn("no file descriptors left: refused new connections") {
            $0.add("limit", SystemLimits.descriptors)
            $0.add("hint", SystemLimits.descriptorHint)
        }
    }

    /// Only DNS clients share a connection. Others send for long, and where datagrams are blocked, each lost packet of
    /// a shared connection would delay them all.
    private func acceptUDP(_ client: Connection, at port: LocalPort) {
        let forwarded: ForwardedConnection = ForwardedConnection(client)
        // The client's first packet arrives after this call, behind a length of two bytes.
        loop.atEndOfIteration { [self] in
            guard !client.isClosing else { return }
            let isDNS: Bool = DNSQuery(UnsafeRawBufferPointer(rebasing: client.keptBytes.dropFirst(2))) != nil
            if isDNS, configuration.sharesConnections { forwarded.sharedConnections = sharedUDPConnections }
            shared.didAcceptClient()
            start(forwarded, at: port)
        }
    }

    func listen(port id: Int, atSocket path: String) throws(EngineError) {
        guard let port = ports[id] else { return }
        try port.listen(atSocket: path, on: loop) { [unowned self] in accept($0, at: port) }
        port.reportRefusals { [unowned self, unowned port] in didRefuseClient(of: port.endpoint) }
    }

    /// Later connections of the port go to this endpoint.
    func lead(port id: Int, to endpoint: String, _ target: NetworkTarget?) {
        ports[id]?.endpoint = endpoint
        ports[id]?.target = target
    }

    func close(port id: Int) {
        ports[id]?.close()
        forgetUnusedPorts()
    }

    private func forgetUnusedPorts() { ports = ports.filter { !$0.value.isClosed || $0.value.openCount > 0 } }

    /// Joins standard input and output with an endpoint. The process ends when the output has taken the last byte.
    func joinStandard(to endpoint: String) {
        let (end, port) = (StandardEnd(shared), LocalPort(endpoint: endpoint, address: nil))
        port.target = configuration.target
        ports[0] = port
        shared.status.recordDisconnected([])
        do throws(EngineError) {
            let client = try Connection.openStandardIO(on: loop) { [openConnections] in
                end.copyingDidEnd(error: $0)
                openConnections.remove(end)
            }
            // The grace period also covers output that waits for its reader.
            openConnections.add(end) { [unowned openConnections] in openConnections.remove(end) }
            accept(client, at: port, standard: end)
            showWait { [unowned self] in forwarded.values.contains { !$0.isOpen } }
        } catch {
            log.error("standard input and output not opened") { $0.add("error", error.description) }
            shared.mainThread.fail()
        }
    }

    /// Prepares `piko forward network`, and checks that its endpoint is a network listener with an agent.
    func startNetwork(onReachable: @escaping () -> Void) throws(EngineError) {
        network = NetworkForward(configuration, owner: self, shared: shared)
        try network?.start()

        var route: ForwardPortConfiguration = ForwardPortConfiguration()
        route.endpointID = configuration.networkEndpoint
        route.target = .probe
        lastRoute = route
        probe([route], onReachable: onReachable)
    }

    /// Logs what the clients of these ports would meet, so that users need not wait for the first one.
    /// - Parameter onReachable: if there is one, a failure ends the process instead.
    func probe(_ ports: [ForwardPortConfiguration], onReachable: (() -> Void)? = nil) {
        self.onReachable = onReachable
        for port in ports
        where !unprobed.contains(where: { $0.endpointID == port.endpointID && $0.protocol == port.protocol }) {
            unprobed.append(port)
        }
        guard probe == nil else { return }
        showWait { [unowned self] in probe != nil }
        if onReachable != nil, configuration.sharesConnections { connectForCommand() } else { probeNext() }
    }

    private func showWait(if isWaiting: @escaping () -> Bool) {
        guard log.isForPeople else { return }
        let notice = WaitNotice(server: configuration.connect.url, proxy: configuration.connect.proxyURL)
        waitTimer = Timer(on: loop) { if isWaiting() { notice.show() } }
        waitTimer?.arm(WaitNotice.delay)
    }

    /// Checks whether the server is back, unless a check is running.
    func probeAgain() {
        guard probe == nil, onReachable == nil, !isStopping else { return }
        if unprobed.isEmpty, let port = configuration.ports.first ?? lastRoute { unprobed = [port] }
        probeNext(isRepeated: true)
    }

    /// A command connects next, so the check of its port opens the shared connection.
    private func connectForCommand() {
        guard let port = unprobed.first, port.protocol == .tcp else { return probeNext() }
        let dial = settings(.tcp, port.target)
        do throws(DialFailure) {
            probe = try sharedConnections.open(to: port.endpointID, settings: dial, on: loop) { [unowned self] in
                probe = nil
                // The node may have ignored the offer, so only an ordinary check shows why.
                if let status = $0?.status, status != 401 { return probeNext() }
                answered($0, about: port.endpointID, false)
            }
        } catch {
            answered(error, about: port.endpointID, false)
        }
    }

    /// - Parameter isRepeated: the log says already that the server was not reached.
    private func probeNext(isRepeated: Bool = false) {
        nextProbe?.disarm()
        guard let port = unprobed.first else {
            onReachable?()
            return onReachable = nil
        }
        do throws(DialFailure) {
            let dial = settings(port.protocol, port.target)
            probe = try dial.ask(about: port.endpointID, on: loop) { [unowned self] in
                probe = nil
                answered($0, about: port.endpointID, isRepeated)
            }
        } catch {
            answered(error, about: port.endpointID, isRepeated)
        }
    }

    private func answered(_ failure: DialFailure?, about endpoint: String, _ isRepeated: Bool) {
        if let failure, onReachable != nil {
            if let slip = configuration.command?.possibleSlip {
                log.write(.error, .forwardFailed) { $0.add("error", slip) }
            }
            report(failure, of: endpoint, .error)
            return shared.mainThread.fail()
        }
        let isReached = failure.map(isOfEndpoint) ?? true
        if let failure, isReached || !isRepeated { report(failure, of: endpoint, .warn) }
        if failure == nil {
            shared.status.recordRecovery(of: endpoint, in: log)
            shared.didReachEndpoint(endpoint)
        }
        if isReached {
            unprobed.removeFirst()
            return probeNext()
        }
        // The others would only say the same about the server.
        nextProbe = nextProbe ?? Timer(on: loop) { [unowned self] in probeNext(isRepeated: true) }
        nextProbe?.arm(Self.pause)
    }

    var uploads: UploadProgress {
        UploadProgress(of: forwarded.values.compactMap(\.upload), hasUntracked: network?.hasWaitingUpload ?? false)
    }

    /// Connections no longer resume. A supervisor may kill the process, and the agent must not wait for them then.
    func announceStop() {
        network?.drain()
        isStopping = true
        for connection in forwarded.values { connection.drain(hasClientExited: shared.commandStatus != nil) }
    }

    /// Stops accepting connections; open ones continue, except those that are interrupted.
    func drain() {
        probe?.cancel()
        probe = nil
        nextProbe = nil
        waitTimer = nil
        for port in Array(ports.values) { port.close() }
        proxy?.drain()
        network?.drain()
        packetClients.abortAll()
    }

    /// The number of open connections.
    var busyCount: Int { openConnections.count }

    /// UDP clients never finish, so nothing waits for them.
    func openCount(begunBy time: Deadline) -> Int {
        max(0, openConnections.count(begunBy: time) - packetClients.count(begunBy: time))
    }

    /// Aborts all open connections.
    func end() {
        // The user of a command is waiting, and the agents have everything if all sessions have ended.
        let isFinished = shared.commandStatus != nil && openConnections.count == 0
        network?.end()
        openConnections.abortAll()
        sharedConnections.close(awaitsNodes: !isFinished)
        sharedUDPConnections.close()
    }

    func cut() { end() }

    var isEnded: Bool { busyCount == 0 }

    /// Connects a client of the proxy, or of one of its ports.
    /// - Parameter prepare: adapts the connection to the client's proxy protocol.
    func connect(
        _ client: Connection, at port: LocalPort, to route: EndpointNetworkTarget,
        prepare: (ForwardedConnection) -> Void
    ) {
        lastRoute = ForwardPortConfiguration()
        lastRoute?.endpointID = route.endpoint
        lastRoute?.target = route.target
        shared.didAcceptClient()
        let forwarded = ForwardedConnection(client)
        prepare(forwarded)
        start(forwarded, at: port, endpoint: route.endpoint, target: route.target)
    }

    private func accept(_ client: Connection, at port: LocalPort, standard: StandardEnd? = nil) {
        shared.didAcceptClient()
        start(ForwardedConnection(client), at: port, standard: standard)
    }

    /// Connects to a target on this machine's own network.
    func startDirect(
        _ forwarded: ForwardedConnection, to target: NetworkTarget, onFailure: @escaping (DialFailure) -> Void
    ) {
        openConnections.add(forwarded) { forwarded.abort() }
        self.forwarded[ObjectIdentifier(forwarded)] = forwarded
        forwarded.startDirect(to: target) { [unowned self, unowned forwarded] in
            openConnections.remove(forwarded)
            self.forwarded[ObjectIdentifier(forwarded)] = nil
            if case .notReached(let failure) = $0 { onFailure(failure) }
        }
    }

    /// - Parameter requested: the client's own choice, instead of the port's target.
    func start(
        _ forwarded: ForwardedConnection, at port: LocalPort, endpoint: String? = nil,
        target requested: NetworkTarget? = nil, standard: StandardEnd? = nil
    ) {
        let (endpoint, target, service) = (endpoint ?? port.endpoint, requested ?? port.target, port.service)
        port.openCount += 1
        openConnections.add(forwarded) { forwarded.abort() }
        self.forwarded[ObjectIdentifier(forwarded)] = forwarded
        if service == .tcp, standard == nil, configuration.sharesConnections {
            forwarded.sharedConnections = sharedConnections
            // The client of a proxy waits for its reply, or its request is rewritten.
            forwarded.sendsEarlyBytes = requested == nil
        }
        if service == .udp {
            forwarded.restAfterFailure = DrainTimeout.brief
            packetClients.add(forwarded) { forwarded.abort() }
        }
        if service == .tcp, configuration.command != nil, network == nil {
            forwarded.upload = shared.trackUpload(to: endpoint, seesEarlyBytes: forwarded.sendsEarlyBytes)
        }
        var dial = settings(service, target)
        dial.requestID = RequestID.new(random.next(), random.next())
        let session = SessionLabel(target: target, id: dial.requestID)
        logInterruptions(of: forwarded, to: endpoint, session: session)
        forwarded.start(endpoint, dial) { [unowned self, unowned forwarded] in
            openConnections.remove(forwarded)
            packetClients.remove(forwarded)
            self.forwarded[ObjectIdentifier(forwarded)] = nil
            port.openCount -= 1
            if port.isClosed, port.openCount == 0 { forgetUnusedPorts() }
            let isClean = if case .closed(let end) = $0 { end.error == nil } else { false }
            if standard == nil || !isClean { log($0, of: endpoint, session, service, denial: forwarded.denial) }
            standard?.sessionDidEnd($0)
        }
    }

    private func logInterruptions(of forwarded: ForwardedConnection, to endpoint: String, session: SessionLabel) {
        var wasReported = false
        forwarded.onInterruption = { [unowned self, log, shared, hints] failure in
            wasReported = true
            // The sessions of a pool report the same failure in one turn.
            if let failure, !isOfEndpoint(failure), exchange(&lastInterruption, with: loop.now) != loop.now {
                shared.status.record(failure, of: nil, hint: hints.describeInterruption(failure).hint)
            }
            log.writeRateLimited(.warn, .connectionInterrupted, endpoint: endpoint) {
                $0.add("endpoint_id", endpoint)
                $0.add(session)
                $0.add("url", hints.connect.url.description)
                guard let failure else { return }
                let cause = hints.describeInterruption(failure)
                $0.add("error", cause.error)
                if let hint = cause.hint { $0.add("hint", hint) }
                $0.addFacts(of: failure)
            }
        }
        forwarded.onClamp = { [log, url = configuration.connect.url] in log.warnOfMSSClamp(to: url) }
        forwarded.onResume = { [log, shared, isAttached = configuration.isAttached] pause in
            shared.didReachEndpoint(endpoint)
            shared.counters.resumptions.increment()
            // A user who has seen the warning above must also see its end.
            log.write(wasReported && isAttached ? .warn : .info, .connectionResumed) {
                $0.add("endpoint_id", endpoint)
                $0.add(session)
                $0.add("pause_ms", pause.milliseconds)
            }
            wasReported = false
        }
    }

    private var hints: ForwardHints {
        ForwardHints(connect: configuration.connect, names: shared.names, isForNetwork: network != nil)
    }

    private func settings(_ service: ServiceProtocol, _ target: NetworkTarget?) -> EndpointDial {
        let connect = configuration.connect
        var settings = EndpointDial(ServerDialSettings(connect, tls: tls.source))
        settings.timeout = TimeAmount(connect.timeout)
        settings.service = service
        settings.target = target
        settings.onOpen = { [log, status = shared.status] in status.recordRecovery(of: $0, in: log) }
        // A command would show the warning on every run.
        settings.onUnresumable = { [log, isAttached = configuration.isAttached] in
            log.reportNoResumption(of: $0, missingHeader: "x-piko-listener", level: isAttached ? .info : .warn)
        }
        if service == .tcp, target == nil { settings.affinity = shared.affinity }
        // Packets that are old are worth nothing.
        settings.resumeTimeout = service == .udp || isStopping ? .zero : TimeAmount(connect.resume)
        return settings
    }

    private func log(
        _ end: ForwardedConnection.End, of endpoint: String, _ session: SessionLabel, _ service: ServiceProtocol,
        denial: DialFailure?
    ) {
        switch end {
        case .closed(let end):
            let isLost = end.error?.isOfInterruption ?? false
            if isLost { shared.counters.count(.lost) }
            if end.error != .interrupted { shared.didReachEndpoint(endpoint) }
            log.write(isLost ? .warn : log.isForPeople ? .info : .debug, .connectionEnded) {
                $0.add("endpoint_id", endpoint)
                $0.add(session)
                if service == .udp { $0.add("protocol", "udp") }
                $0.add("sent", end.sent)
                $0.add("received", end.received)
                $0.add("duration", nanoseconds: end.nanoseconds)
                guard let error = end.error else { return }
                $0.add("error", denial?.description ?? error.description)
                if let hint = denial.flatMap({ hints.hint(for: $0, endpoint: endpoint, wasReached: true) }) {
                    $0.add("hint", hint)
                }
            }
        case .notReached(let failure):
            shared.counters.count(isOfEndpoint(failure) ? .endpoint : .server)
            report(failure, of: endpoint, .warn, session: session)
        case .cancelled: break
        }
    }

    /// Whether the server was reached, but not the endpoint.
    private func isOfEndpoint(_ failure: DialFailure) -> Bool {
        failure.refusal?.concernsOneEndpoint(of: configuration) ?? failure.wasNodeSearching
    }

    private func report(
        _ failure: DialFailure, of endpoint: String, _ level: LogLevel, session: SessionLabel = SessionLabel()
    ) {
        let hint = hints.hint(for: failure, endpoint: endpoint, wasReached: shared.wasReached(endpoint))
        shared.status.record(failure, of: isOfEndpoint(failure) ? endpoint : nil, hint: hint)
        if let target = session.target, network?.isNew(failure.description, about: "\(target)") == false { return }
        let event: LogEvent = isOfEndpoint(failure) ? .endpointNotReached : .serverNotReached
        log.writeRateLimited(level, event, endpoint: endpoint) {
            $0.add("endpoint_id", endpoint)
            $0.add(session)
            $0.add("url", configuration.connect.url.description)
            $0.add("error", failure.description)
            if let hint { $0.add("hint", hint) }
            $0.addFacts(of: failure)
        }
    }
}

extension ForwardConfiguration {
    /// Whether sessions are streams. Without resumption, a large transfer could not leave its stream.
    var sharesConnections: Bool { connect.resume > .zero }
}

extension ProcessStatus {
    fileprivate func recordRecovery(of endpoint: String, in log: Log) {
        guard clearFailure(of: endpoint) else { return }
        log.writeRateLimited(.info, .endpointReachedAgain, endpoint: endpoint) { $0.add("endpoint_id", endpoint) }
    }

    /// - Parameter missing: nil if the server has failed. A missing endpoint is not the fault of this process.
    fileprivate func record(_ failure: DialFailure, of missing: String?, hint: String?) {
        recordFailure(failure.statusLines(dialling: missing ?? "the server", hint: hint), of: missing)
        recordDisconnected(missing == nil ? [failure.description] : [])
    }
}
