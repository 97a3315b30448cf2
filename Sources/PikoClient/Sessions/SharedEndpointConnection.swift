// SPDX-License-Identifier: MIT
// A yamux session with a node, whose streams are the TCP or UDP sessions of one endpoint. Loop-confined.

import PikoCore
import PikoEngine

final class SharedEndpointConnection: TunnelSessionHandler {
    /// How long the connection stays open without streams.
    private static let idleTimeout: TimeAmount = .seconds(50)
    private static let checkInterval: TimeAmount = .seconds(5)
    /// How long a silent connection stays open. Resumable sessions move elsewhere much earlier; the long timeout lets
    /// the other sessions survive an outage, as plain TCP would.
    private static let lostTimeout: TimeAmount = .minutes(10)
    /// A UDP client gets a new session only when its old one has ended.
    private static let udpLostTimeout: TimeAmount = .minutes(2)
    /// A new UDP client's packets wait for only three seconds, in which another connection must open.
    private static let udpPingTimeout: TimeAmount = .milliseconds(700)
    private static let maxUDPPingTimeout: TimeAmount = .milliseconds(1500)

    let id: SharedConnectionID
    /// The TLS context with which the connection was dialled.
    let tls: TLSContext?
    let peerAddress: SocketAddress?
    private(set) var session: TunnelSession?
    /// Whether the node has accepted one of its streams.
    var hasServed: Bool = false
    /// When the node last accepted a stream or sent a heartbeat.
    var lastResponse: Deadline = .distantPast
    private let owner: EndpointConnection
    private var timer: Timer?
    private var lastUsed: Deadline
    private var lastStall: Deadline = .distantPast
    private var isRetired: Bool = false
    private var isSilent: Bool = false

    private var now: Deadline { owner.loop.now }

    /// - Parameter dialTime: how long the connection took to open, which is more than a round trip.
    init(on socket: Connection, tls: TLSContext?, dialTime: TimeAmount, owner: EndpointConnection) throws(EngineError) {
        self.owner = owner
        self.tls = tls
        peerAddress = socket.peerAddress
        id = owner.makeID()
        lastUsed = owner.loop.now

        var settings: TunnelSettings = TunnelSettings(isClient: true)
        settings.lostTimeout = owner.pool?.carriesUDP == true ? Self.udpLostTimeout : Self.lostTimeout
        if owner.pool?.carriesUDP == true {
            settings.pingTimeout = min(max(Self.udpPingTimeout, dialTime), Self.maxUDPPingTimeout)
        }
        settings.peerServesLate = true
        session = try TunnelSession.start(on: socket, settings: settings, handler: self)

        timer = Timer(on: owner.loop) { [unowned self] in closeIfUnused() }
        timer?.arm(Self.checkInterval)
    }

    func recordUse() { lastUsed = now }

    /// Closes the connection after its last stream has ended.
    func retire() {
        isRetired = true
        timer?.arm(.zero)
    }

    /// Notifies all of its sessions of a stall. Idle sessions send no pings, so they would not notice it themselves.
    func didStall(for silence: TimeAmount) {
        owner.run { owner.machine.connectionStalled(id, now: now) }
        // Only once in a ping timeout, because each stalled session calls this method again.
        guard now >= lastStall + FailoverTiming.pingTimeout else { return }
        lastStall = now
        for session in owner.sessions.values { session.suspect(self, silentFor: silence) }
    }

    func close() {
        owner.run { owner.machine.connectionEnded(id, now: now) }
        timer = nil
        if isSilent { session?.abort() } else { session?.close() }
    }

    private func closeIfUnused() {
        let hasStreams: Bool = session?.streamCount != 0
        if hasStreams { recordUse() }

        if !hasStreams, isRetired || now - lastUsed >= Self.idleTimeout { return close() }
        timer?.arm(Self.checkInterval)
    }

    func session(_ session: TunnelSession, didReceive notice: TunnelNotice) {
        owner.run { owner.machine.connectionEnded(id, now: now) }
    }

    func session(_ session: TunnelSession, isSilent: Bool) {
        self.isSilent = isSilent
        guard isSilent else { return }
        lastStall = .distantPast
        didStall(for: FailoverTiming.clientPingInterval + FailoverTiming.pingTimeout)
    }

    func sessionDidClose(_ session: TunnelSession, error: EngineError?) {
        self.session = nil
        timer = nil
        owner.sharedConnectionDidClose(id)
    }
}
