// SPDX-License-Identifier: MIT
// One attempt to get the transport of a TCP session: a stream of the endpoint's shared connection, or a WebSocket of
// its own. The caller retries. Loop-confined; keeps itself alive until its completion has run.

import PikoCore
import PikoEngine

final class SessionTransportDial {
    /// How long a dial waits for another dial to open the shared connection. That dial may have reached a dead node.
    private static let maxWait: TimeAmount = .seconds(1)

    private let request: WebSocketRequest
    private let route: EndpointDialState?
    private let loop: EventLoop
    private let pending: PendingResult<Result<Connection, DialFailure>>
    private var dial: WebSocketDial?
    private var waitTimer: Timer?
    /// The client's first bytes, to send right after the request; nil if the session sends no early bytes.
    private var earlyBytes: [UInt8]?
    /// How many early bytes have been written to the stream.
    private var earlyCount = 0
    /// The agent that the stream's request names as the only receiver of the early bytes.
    private var namedAgent: String?

    /// The connection that carries the stream; nil for a WebSocket of its own.
    private(set) var sharedConnection: SharedEndpointConnection?
    /// Called for each heartbeat that the node sends while it waits for the agent.
    var onHeartbeat: () -> Void = {}

    /// The node that answered. Final when the completion runs.
    var node: AnsweringNode { dial?.node ?? AnsweringNode() }
    var hasHeartbeat: Bool { dial?.hasHeartbeat == true }
    var hasSentRequest: Bool { dial?.hasSentRequest == true }
    /// The agent that may have got early bytes; nil if none were sent.
    var agentWithEarlyBytes: String? { earlyCount > 0 ? namedAgent : nil }

    /// The completion runs once, never inside this call. The WebSocket arrives open, without a handler.
    /// - Parameters:
    ///   - route: nil for a WebSocket of its own.
    ///   - earlyBytes: the client's first bytes, as far as they have arrived; nil to send no early bytes.
    init(
        _ request: WebSocketRequest, route: EndpointDialState?, earlyBytes: [UInt8]? = nil, on loop: EventLoop,
        completion: @escaping WebSocketDial.Completion
    ) {
        self.request = request
        self.route = route
        self.earlyBytes = earlyBytes
        self.loop = loop
        pending = PendingResult(timeout: request.timeout, on: loop, completion: completion)
        start()
    }

    /// Cancels the dial without calling its completion handler.
    func cancel() {
        guard pending.isAwaited else { return }
        pending.cancel()
        waitTimer = nil
        dial?.cancel()
        route?.sharedDialDidFail(of: self, wasCancelled: true)
    }

    /// - Parameter bytes: all of the client's first bytes, including those of earlier calls.
    func send(earlyBytes bytes: [UInt8]) {
        guard earlyBytes != nil else { return }
        earlyBytes = bytes
        guard namedAgent != nil, bytes.count > earlyCount else { return }

        dial?.writeBehindRequest(EarlyBytes.pongFrames(carrying: bytes[earlyCount...]))
        earlyCount = bytes.count
    }

    /// Continues this dial, because the dial that it waited for has opened the shared connection or failed.
    func resumeAfterSharedDial() {
        if pending.isAwaited, dial == nil { start() }
    }

    private func start() {
        guard let route, route.usesStreams(at: loop.now) else { return connect(offersStreams: false) }
        // If the certificates were reloaded, retire the shared connection, so that new sessions use the new ones.
        if route.connection?.tls !== request.tls { route.connection?.retire() }
        if let connection = route.connection { return openStream(in: connection) }
        guard route.waitForSharedDial(self) else { return connect(offersStreams: true) }

        guard waitTimer == nil else { return }
        waitTimer = Timer(on: loop) { [self] in connect(offersStreams: true) }
        waitTimer?.arm(Self.maxWait)
    }

    private func connect(offersStreams: Bool) {
        var request = request
        request.timeout = pending.timeLeft
        request.handshake.offersStreams = offersStreams

        dial = WebSocketDial.dial(request, on: loop) { [self] result in
            guard offersStreams, node.acceptsStreams, case .success(let socket) = result, let route else {
                route?.sharedDialDidFail(of: self, wasCancelled: false)
                return pending.complete(with: result)
            }
            route.adoptSharedConnection(socket, tls: self.request.tls, agent: node.listener)
            if let connection = route.connection { openStream(in: connection) } else { connect(offersStreams: false) }
        }
        dial?.onHeartbeat = { [weak self] in self?.onHeartbeat() }
        waitTimer = nil
    }

    private func openStream(in connection: SharedEndpointConnection) {
        guard let session = connection.session else { return connect(offersStreams: false) }
        sharedConnection = connection
        connection.recordUse()
        namedAgent = earlyBytes == nil ? nil : route?.agentForEarlyBytes(at: loop.now)

        var request = request
        request.timeout = pending.timeLeft
        request.handshake.agentForEarlyBytes = namedAgent
        dial = WebSocketDial.dial(request, inForwardSession: session) { [self] in streamDialDidEnd($0, in: connection) }
        dial?.onHeartbeat = { [weak self] in self?.onHeartbeat() }
        waitTimer = nil

        if let earlyBytes { send(earlyBytes: earlyBytes) }
    }

    private func streamDialDidEnd(_ result: Result<Connection, DialFailure>, in connection: SharedEndpointConnection) {
        switch result {
        case .success: connection.hasServed = true
        case .failure(let failure)
        where failure.transportError.map({ !hasSentRequest || $0 == .refused || $0 == .goingAway }) == true:
            // The node has not read the request, so it is safe to retry on a separate connection.
            connection.retire()
            return fallBackToOwnConnection()
        case .failure(let failure) where failure.transportError == .timeout: connection.retire()
        case .failure(let failure) where failure.status == 401 && !connection.hasServed:
            // The node has just authorized the shared connection, but refuses its first stream. So an ingress must be
            // adding the token, and it cannot add one inside a stream.
            route?.suspendConnectionSharing(at: loop.now)
            return fallBackToOwnConnection()
        case .failure: break
        }
        pending.complete(with: result)
    }

    private func fallBackToOwnConnection() {
        sharedConnection = nil
        namedAgent = nil
        connect(offersStreams: false)
    }
}
