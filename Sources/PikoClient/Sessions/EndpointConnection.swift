// SPDX-License-Identifier: MIT
// The shell of `EndpointConnectionStateMachine`: one timer, and the sessions and shared connections of one endpoint.
// Loop-confined; its sessions and shared connections keep it alive.

import PikoCore
import PikoEngine

final class EndpointConnection {
    let loop: EventLoop
    /// Call `run` after each event.
    var machine: EndpointConnectionStateMachine
    /// The cause of the last failed attempt, for the sessions that share the failure.
    var lastFailure: DialFailure?
    private(set) weak var pool: EndpointConnectionPool?
    /// All that have not closed yet, also retired ones.
    private(set) var sharedConnections: [SharedConnectionID: SharedEndpointConnection] = [:]
    private(set) var sessions: [EndpointSessionID: EndpointSession] = [:]
    private var lastID: Int = 0
    private var timer: Timer?
    private var isRunning: Bool = false

    init(pool: EndpointConnectionPool?, on loop: EventLoop) {
        self.loop = loop
        self.pool = pool
        machine = EndpointConnectionStateMachine(
            sharesConnections: pool != nil, carriesUDP: pool?.carriesUDP == true, seed: EventLoop.nanoseconds)
    }

    var isUnused: Bool { sessions.isEmpty && sharedConnections.isEmpty }

    func makeID() -> Int {
        lastID += 1
        return lastID
    }

    func add(_ session: EndpointSession) { sessions[session.id] = session }

    func remove(_ session: EndpointSession) { sessions[session.id] = nil }

    /// Runs `body`, and then the machine's actions. A nested call leaves the actions to the outer one, so that a
    /// session gets no grant before it has completed its own actions.
    func run(_ body: () -> Void = {}) {
        guard !isRunning else { return body() }
        isRunning = true
        body()
        let now: Deadline = loop.now
        while let action = machine.nextAction(now: now) { perform(action) }
        isRunning = false

        guard let deadline = machine.deadline(now: now) else {
            timer = nil
            return
        }
        timer = timer ?? Timer(on: loop) { [weak self] in self?.run() }
        timer?.arm(deadline - now)
    }

    private func perform(_ action: EndpointConnectionStateMachine.Action) {
        switch action {
        case .grant(let session, let route): sessions[session]?.handle { $0.granted(route, now: $1) }
        case .reject(let session): sessions[session]?.handle { $0.rejected(now: $1) }
        case .shareFailure(let session, let failure): sessions[session]?.share(failure, cause: lastFailure)
        case .drop(let session): sessions[session]?.cancel()
        case .retire(let id): sharedConnections[id]?.retire()
        }
    }

    /// Makes the WebSocket a shared connection. The node must have accepted the offer of streams.
    /// - Returns: false if the WebSocket or the pool has closed.
    func adopt(
        _ socket: Connection, node: AnsweringNode, tls: TLSContext?, dialedAt: Deadline, for session: EndpointSessionID?
    ) -> Bool {
        guard pool?.isClosed != true,
            let shared = try? SharedEndpointConnection(on: socket, tls: tls, dialTime: loop.now - dialedAt, owner: self)
        else {
            socket.abort()
            return false
        }
        sharedConnections[shared.id] = shared
        machine.offerAccepted(.init(id: shared.id, node: node.id, agent: node.listener), for: session, now: loop.now)
        run()
        return true
    }

    /// Opens no more streams in the current shared connection.
    func retireCurrent() {
        if let id = machine.current?.id { run { machine.connectionEnded(id, now: loop.now) } }
    }

    /// New streams must use certificates that were reloaded.
    func retireCurrent(unlessDialledWith server: ServerDialSettings) {
        guard server.url.scheme == .https, let id = machine.current?.id else { return }
        if sharedConnections[id]?.tls !== server.tls?() { retireCurrent() }
    }

    func sharedConnectionDidClose(_ id: SharedConnectionID) {
        sharedConnections[id] = nil
        run { machine.connectionEnded(id, now: loop.now) }
    }
}
