// SPDX-License-Identifier: MIT
// The TCP connections of `piko forward network`: holds each connect while its session opens, redirects it to a loopback
// port of its target, and joins the connection that arrives there with the session. Loop-confined.

import PikoClient
import PikoCore
import PikoEngine
import PikoProxy

final class StandInPorts {
    typealias Call = SocketInterceptor.Call
    private typealias SocketID = SocketInterceptor.SocketID
    private typealias Machine = HeldConnectStateMachine<Call>

    /// What a port stands in for.
    struct Key: Hashable {
        let target: NetworkTarget
        let isExcepted: Bool
        /// A socket with IPV6_V6ONLY cannot connect to an IPv4 address.
        let needsIPv6: Bool
        /// Set for the port of one socket whose dial has outlasted the hold.
        var stalledSocket: SocketInterceptor.SocketID?
    }

    private struct Port {
        let listener: Listener
        let address: SocketAddress
        let mark: UInt32
    }

    /// A socket whose connection has not arrived yet.
    private final class Pending {
        var key: Key
        let firstCall: Call
        let session: ForwardedConnection
        var machine: Machine
        var timer: Timer?
        /// Its client has probably given up while it was stalled, so an orphan would be a stranger's.
        var wasClosedEarly: Bool = false

        init(key: Key, firstCall: Call, on loop: EventLoop) {
            self.key = key
            self.firstCall = firstCall
            session = ForwardedConnection(awaitingClientOn: loop)
            machine = Machine(now: loop.now)
        }
    }

    /// Each port takes descriptors, and a command may visit thousands of targets.
    private static let maxIdlePorts: Int = 128
    /// How long closed connections wait for others that could be mistaken for them.
    private static let settlingTime: TimeAmount = .milliseconds(20)

    private unowned let owner: NetworkForward
    private let interceptor: SocketInterceptor
    private let loop: EventLoop
    private var ports: [Key: Port] = [:]
    /// A port reopens at its former address if it can, because `StandInAddresses` remembers each address.
    private var idleAddresses: [Key: SocketAddress] = [:]
    private var pending: [SocketID: Pending] = [:]
    /// The sockets that have had their session. The system answers their further connects, usually with EISCONN.
    private var served: RecentValues<SocketID, Bool> = RecentValues(capacity: 65_536)
    /// Connections whose clients closed them before they were accepted. They may hold a whole upload.
    private var orphans: [Key: [Connection]] = [:]
    private var settlingTimer: Timer?
    private var isClosed: Bool = false

    init(owner: NetworkForward, interceptor: SocketInterceptor, on loop: EventLoop) {
        self.owner = owner
        self.interceptor = interceptor
        self.loop = loop
    }

    var hasOrphans: Bool { !orphans.isEmpty }

    /// Open connections continue.
    func close() {
        isClosed = true
        for port in ports.values { port.listener.close() }
        ports = [:]
        settleOrphans()
        settlingTimer = nil
        for socket in Array(pending.values) { handle(socket) { machine, _ in machine.cancel() } }
    }

    // MARK: Calls

    func connect(_ call: Call, to key: Key) {
        guard !isClosed else { return interceptor.fail(call, with: SocketInterceptor.connectionRefused) }
        if let earlier = pending[call.socket] {
            if earlier.key.target == key.target {
                return handle(earlier) { $0.callReceived(call, from: call.thread, now: $1) }
            }
            // Its connection may be in the backlog, and the system then fails this call.
            if earlier.machine.awaitsConnection { return redirect(call, to: key) }
            handle(earlier) { machine, _ in machine.cancel() }
        }
        guard served[call.socket] == nil else { return redirect(call, to: key) }

        let socket: Pending = Pending(key: key, firstCall: call, on: loop)
        pending[call.socket] = socket
        socket.timer = Timer(on: loop) { [unowned self, unowned socket] in handle(socket) { $0.timedOut(now: $1) } }
        socket.session.onDialResult = { [weak self, weak socket] isOpen in
            guard let socket else { return }
            if isOpen { self?.owner.didReach(key) } else { self?.owner.didRefuseConnect(to: key) }
            self?.handle(socket) { $0.dialEnded(isOpen: isOpen, now: $1) }
        }
        handle(socket) { $0.callReceived(call, from: call.thread, now: $1) }
        owner.open(socket.session, to: key)
    }

    private func handle(_ socket: Pending, _ event: (inout Machine, _ now: Deadline) -> Machine.Action) {
        switch event(&socket.machine, loop.now) {
        case .none: break
        case .release(let calls): for call in calls { redirect(call, to: socket.key) }
        case .stall(let calls):
            socket.key.stalledSocket = socket.firstCall.socket
            for call in calls { redirect(call, to: socket.key) }
        case .acceptNextSYN:
            socket.wasClosedEarly = !socket.firstCall.hasSocket
            ports[socket.key]?.listener.setDropsSYNs(false)
        case .resetNextSYN: ports[socket.key]?.listener.stopListening()
        case .refuse(let calls): for call in calls { interceptor.fail(call, with: SocketInterceptor.connectionRefused) }
        case .abandon: served[socket.firstCall.socket] = true
        }

        if let deadline = socket.machine.deadline { socket.timer?.arm(deadline - loop.now) }
        guard socket.machine.isFinished else { return }
        remove(socket)
        socket.session.abort()
    }

    private func remove(_ socket: Pending) {
        socket.timer = nil
        socket.session.onDialResult = nil
        pending[socket.firstCall.socket] = nil
        if socket.key.stalledSocket != nil { ports.removeValue(forKey: socket.key)?.listener.close() }
    }

    private func redirect(_ call: Call, to key: Key) {
        do throws(EngineError) {
            let port: Port = if let open = ports[key] { open } else { try openPort(for: key) }
            if let error = interceptor.redirect(call, to: port.address, mark: port.mark) {
                owner.reportUnreadable(call, error: error)
            }
        } catch {
            interceptor.fail(call, with: SocketInterceptor.noBuffers)
            owner.reportNoStandIn(for: key.target.description, error: error)
        }
    }

    private func openPort(for key: Key) throws(EngineError) -> Port {
        func listen(at address: SocketAddress) throws(EngineError) -> Listener {
            try Listener.listen(at: address, backlog: 4096, shared: false, on: loop) { [unowned self] in
                accept($0, for: key)
            }
        }

        if ports.count >= pending.count + Self.maxIdlePorts { closeIdlePorts() }
        guard let own = owner.router.standIns.portAddress(for: key.target.host) else { throw .limit }
        // Many containers have no ::1.
        let ipv6: SocketAddress? = key.needsIPv6 ? SocketAddress(NumericAddress(high: 0, low: 1)) : nil
        var preferred: Listener?
        for case let address? in [idleAddresses.removeValue(forKey: key), ipv6] where preferred == nil {
            preferred = try? listen(at: address)
        }
        let listener: Listener = if let preferred { preferred } else { try listen(at: SocketAddress(own)) }
        let address: SocketAddress = listener.address ?? SocketAddress(own)
        if key.stalledSocket != nil { listener.setDropsSYNs(true) }

        let mark: UInt32 = owner.router.standIns.addPort(at: AddressAndPort(address), for: key.target)
        let port: Port = Port(listener: listener, address: address, mark: mark)
        ports[key] = port
        return port
    }

    private func closeIdlePorts() {
        let used: Set<Key> = Set(pending.values.map(\.key))
        for (key, port) in ports where !used.contains(key) {
            idleAddresses[key] = port.address
            ports[key] = nil
            port.listener.close()
        }
    }

    // MARK: Connections

    /// Any process of this machine can connect to a port, so the system is asked whose socket it is.
    private func accept(_ client: Connection, for key: Key) {
        guard let peer = client.peerAddress, let local = ports[key]?.address,
            let id = interceptor.socket(at: peer, sendingTo: local)
        else { return acceptOrphan(client, for: key) }

        if let socket = pending[id], socket.machine.awaitsConnection {
            if socket.key.target == key.target { return join(client, with: socket) }
            handle(socket) { machine, _ in machine.cancel() }
        }
        guard served[id] != nil else { return client.abort() }

        // The socket was disconnected and connects again, or its first session has timed out.
        let session: ForwardedConnection = ForwardedConnection(awaitingClientOn: loop)
        owner.open(session, to: key)
        owner.join(client, with: session, to: key)
    }

    private func join(_ client: Connection, with socket: Pending) {
        remove(socket)
        served[socket.firstCall.socket] = true
        owner.join(client, with: socket.session, to: socket.key)
    }

    /// The released sockets that their callers have closed. The connection of each is an orphan.
    private func closedSockets(of key: Key) -> [Pending] {
        pending.values.filter {
            $0.key == key && $0.machine.isReleased && !$0.wasClosedEarly && !$0.firstCall.hasSocket
        }
    }

    private func acceptOrphan(_ client: Connection, for key: Key) {
        guard orphans[key] != nil || !closedSockets(of: key).isEmpty else { return client.abort() }
        orphans[key, default: []].append(client)
        settlingTimer = settlingTimer ?? Timer(on: loop) { [unowned self] in settleOrphans() }
        if settlingTimer?.isArmed == false { settlingTimer?.arm(Self.settlingTime) }
    }

    /// An orphan has no owner that the system could name. If there are more of them than the command has closed, one is
    /// a stranger's, and none is served.
    private func settleOrphans() {
        for (key, clients) in exchange(&orphans, with: [:]) {
            let closed: [Pending] = closedSockets(of: key)
            guard clients.count > closed.count else {
                for (client, socket) in zip(clients, closed) { join(client, with: socket) }
                continue
            }
            for client in clients { client.abort() }
            for socket in closed { handle(socket) { machine, _ in machine.cancel() } }
            if !closed.isEmpty { owner.reportLoss(to: key.target) }
        }
    }
}
