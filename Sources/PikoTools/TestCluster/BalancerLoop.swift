// SPDX-License-Identifier: MIT
// The load balancer in front of a test cluster: forwards each TCP connection to the ready nodes in turn. Loop-confined.
// It knows no protocol; the roster lists the ready nodes.

import PikoClient
import PikoControl
import PikoCore
import PikoEngine
import PikoRuntime

/// The load balancer's state on one loop.
final class BalancerLoop: EndingLoop {
    let loop: EventLoop
    private let openConnections = OpenConnections()
    private let roster: Roster
    private var listeners: [Listener] = []

    init(loop: EventLoop, roster: Roster, mainThread: MainThread) {
        self.loop = loop
        self.roster = roster
        openConnections.onEmpty = { mainThread.wake() }
    }

    func listen(at address: SocketAddress, for port: BalancedPort) throws(EngineError) {
        listeners.append(try Listener.listen(at: address, on: loop) { [unowned self] in accept($0, port) })
    }

    private func accept(_ client: Connection, _ port: BalancedPort) {
        let balanced = BalancedConnection(client, candidates: roster.candidates(port), on: loop) { [unowned self] in
            openConnections.remove($0)
        }
        openConnections.add(balanced) { balanced.abort() }
        balanced.start()
    }

    /// Stops accepting connections; open ones continue.
    func drain() {
        for listener in listeners { listener.close() }
        listeners = []
    }

    var busyCount: Int { openConnections.count }
    func openCount(begunBy time: Deadline) -> Int { openConnections.count(begunBy: time) }
    func end() { openConnections.abortAll() }
    func cut() { end() }
    var isEnded: Bool { busyCount == 0 }
}

/// One client connection from its acceptance to its end. The loop's `openConnections` retains it.
final class BalancedConnection: ConnectionHandler {
    private let client: Connection
    private let loop: EventLoop
    /// The nodes that have not been tried yet, in reverse order.
    private var candidates: [SocketAddress]
    private var dial: Dialer?
    private var relay: Relay?
    private var isOver = false
    private let onEnd: (BalancedConnection) -> Void

    /// Timeout for connecting to one node.
    private static let timeout: TimeAmount = .seconds(1)

    init(
        _ client: Connection, candidates: [SocketAddress], on loop: EventLoop,
        onEnd: @escaping (BalancedConnection) -> Void
    ) {
        self.client = client
        self.candidates = candidates.reversed()
        self.loop = loop
        self.onEnd = onEnd
        client.handler = self
    }

    /// Dials one node after the other until a connection succeeds. Aborts the client's connection if none does.
    func start() {
        guard let address = candidates.popLast() else { return abort() }
        dial = Dialer.dial(host: address.host, port: address.port, timeout: Self.timeout, on: loop) { [self] in
            dial = nil
            switch $0 {
            case .success(let node): join(node)
            case .failure: start()
            }
        }
    }

    private func join(_ node: Connection) {
        guard !client.isClosing else {
            node.abort()
            return end()
        }
        relay = Relay.join(client, node) { [self] _ in
            relay = nil
            end()
        }
    }

    func abort() {
        if let relay { return relay.abort() }
        dial?.cancel()
        dial = nil
        client.abort()
        end()
    }

    private func end() {
        if isOver { return }
        isOver = true
        onEnd(self)
    }

    func connection(_ connection: Connection, didRead bytes: UnsafeRawBufferPointer) -> Int { 0 }

    func connectionDidClose(_ connection: Connection, error: EngineError?) {
        guard let dial else { return }
        dial.cancel()
        self.dial = nil
        end()
    }
}
