// SPDX-License-Identifier: MIT
// A forward keeps one connection to its server after the TCP and TLS handshakes, so the next client saves their two
// round trips. It grants nothing: the client's upgrade carries the token, and the server checks its rules then.

import PikoCore
import PikoEngine
import Synchronization

/// The spare connection of a process. It belongs to no loop while it waits, so a client on any loop can take it.
public final class SpareConnection: Sendable {
    /// A connection that is ready for a request.
    struct Spare {
        let connection: MovingConnection
        /// Milliseconds that the handshakes and the first request took.
        let dialTime: UInt64
    }

    private struct State {
        var spare: Spare?
        var isDialling = false
    }

    private let state = Mutex(State())

    public init() {}

    fileprivate func take() -> Spare? { state.withLock { $0.spare.take() } }

    /// Returns false if another loop is dialling.
    fileprivate func beginDial() -> Bool { state.withLock { !exchange(&$0.isDialling, with: true) } }

    fileprivate func endDial(_ spare: Spare?) {
        state.withLock { $0 = State(spare: spare ?? $0.spare) }
    }

    fileprivate func expire(_ id: ObjectIdentifier) {
        state.withLock { if $0.spare.map({ ObjectIdentifier($0.connection) }) == id { $0.spare = nil } }
    }

    fileprivate var isReady: Bool { state.withLock { $0.spare != nil } }
}

/// Dials and takes the spare connection on one loop. Loop-confined.
public final class SpareDialer {
    /// Milliseconds for which a spare is kept. Load balancers commonly close idle connections after 60 s.
    private static let lifetime: UInt64 = 50_000
    /// Milliseconds after which the end of a client renews the spare.
    private static let renewal: UInt64 = 5_000

    private let shared: SpareConnection
    private let loop: EventLoop
    private var dial: WebSocketDial?
    /// Hands the new connection over, and later lets it expire.
    private var timer: Timer?
    private var arrived: Connection?
    private var isStopped = false
    /// Changes when the settings of earlier clients become obsolete.
    private(set) var generation = 0

    public init(_ shared: SpareConnection, on loop: EventLoop) {
        self.shared = shared
        self.loop = loop
    }

    /// Returns the spare with the milliseconds after which it counts as dead, or nil. The server may have closed it.
    func take() -> (connection: Connection, timeout: UInt64)? {
        guard let spare = shared.take(), let connection = try? spare.connection.land(on: loop) else { return nil }
        return (connection, max(1_000, 2 * spare.dialTime))
    }

    /// Dials a spare if there is none.
    /// - Parameter age: milliseconds since the client connected. After a long session, the spare is about to expire.
    func prepare(for endpoint: String, _ settings: EndpointDial, age: UInt64 = 0) {
        guard !isStopped, age >= Self.renewal || !shared.isReady, var request = try? settings.request(for: endpoint),
            shared.beginDial()
        else { return }
        // Servers close a connection without a request after `read_header_timeout`.
        (request.isUpgrade, request.keepsConnection) = (false, true)
        let start = loop.now
        dial = WebSocketDial.dial(request, on: loop) { [unowned self] result in
            dial = nil
            guard case .success(let connection) = result else { return shared.endDial(nil) }
            // A connection cannot leave its loop while it reads.
            arrived = connection
            timer = Timer(on: loop) { [unowned self] in handOver(dialTime: loop.now &- start) }
            timer?.arm(0)
        }
    }

    private func handOver(dialTime: UInt64) {
        guard let connection = arrived.take() else { return }
        guard let moving = try? connection.detach(extra: UnsafeRawBufferPointer(start: nil, count: 0)) else {
            connection.abort()
            return shared.endDial(nil)
        }
        shared.endDial(SpareConnection.Spare(connection: moving, dialTime: dialTime))
        timer = Timer(on: loop) { [shared, id = ObjectIdentifier(moving)] in shared.expire(id) }
        timer?.arm(Self.lifetime)
    }

    /// Closes the spare, because the server's address or certificates may have changed. Call it on each loop.
    public func discard() {
        if dial != nil || arrived != nil { shared.endDial(nil) }
        dial.take()?.cancel()
        arrived.take()?.abort()
        timer = nil
        generation += 1
        _ = shared.take()
    }

    /// Closes the spare, and dials no other one.
    public func stop() {
        isStopped = true
        discard()
    }
}
