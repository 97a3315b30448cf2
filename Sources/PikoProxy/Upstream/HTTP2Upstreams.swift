// SPDX-License-Identifier: MIT
// The HTTP/2 connections of an agent to its service. Each request uses a stream of one of them. Loop-confined.

import PikoCore
import PikoEngine

/// Sessions to one service.
final class HTTP2Upstreams: HTTP2SessionHandler {
    private let loop: EventLoop
    private let idleTimeout: TimeAmount
    private var sessions: [HTTP2Session] = []
    /// The address of each session that takes new requests.
    private var addresses: [ObjectIdentifier: SocketAddress?] = [:]
    private var timer: Timer?

    /// - Parameter idleTimeout: time after which sessions without a request close; 0: never.
    init(on loop: EventLoop, idleTimeout: TimeAmount) {
        self.loop = loop
        self.idleTimeout = idleTimeout
        timer = Timer(on: loop) { [unowned self] in closeIdle() }
    }

    /// Opens a stream for one request. nil if no session has room.
    func open(_ handler: any ConnectionHandler) -> Connection? {
        for session in sessions where !isRetired(session) {
            if let stream = try? session.open(handler: handler) { return stream }
        }
        return nil
    }

    /// Uses a new connection to the service.
    func add(_ connection: Connection) {
        let address = connection.peerAddress
        connection.handler = nil
        guard
            let session = try? HTTP2Session.start(on: connection, isClient: true, maxHeaderBytes: 0, handler: self)
        else { return connection.abort() }
        sessions.append(session)
        addresses[ObjectIdentifier(session)] = .some(address)
    }

    var takesRequests: Bool { !addresses.isEmpty }

    /// Opens no more streams in the sessions to these addresses. A GOAWAY could disturb their open ones, so it waits.
    func retire(where isChosen: (SocketAddress?) -> Bool) {
        addresses = addresses.filter { !isChosen($0.value) }
        for session in sessions where session.streamCount == 0 && isRetired(session) { session.goAway() }
    }

    private func isRetired(_ session: HTTP2Session) -> Bool { addresses[ObjectIdentifier(session)] == nil }

    /// Closes each session when its last request has ended.
    func drain() {
        for session in sessions { session.goAway() }
    }

    func closeIdle() {
        for session in sessions where session.streamCount == 0 { session.goAway() }
    }

    func sessionIsIdle(_ session: HTTP2Session) {
        if isRetired(session) { return session.goAway() }
        if idleTimeout > .zero { timer?.arm(idleTimeout) }
    }

    func sessionDidClose(_ session: HTTP2Session, error: EngineError?) {
        sessions.removeAll { $0 === session }
        addresses[ObjectIdentifier(session)] = nil
    }
}
