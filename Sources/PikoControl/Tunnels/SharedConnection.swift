// SPDX-License-Identifier: MIT
// A connection in which an agent opens the tunnels of several listeners. Each tunnel is a stream of it, and begins with
// the same handshake as a tunnel with a connection of its own. Lives on one loop, with its tunnels.

import PikoCore
import PikoEngine
import PikoRuntime

/// The server's end of a connection that the listeners of an agent share. Loop-confined.
final class SharedConnection: TunnelSessionHandler {
    let id: TunnelID
    /// With the token or login that opened the connection, or that has replaced it in one of its tunnels.
    var agent: AgentHandshake
    /// Identifies the agent's shared connections, so that a second one goes to another node.
    let name: ClusterListenerID?
    /// The tenant that the agent has named; nil if the node had no tenants.
    let tenant: String?
    private unowned let server: ServerLoop
    private(set) var session: TunnelSession?
    /// nil if the connection cannot be resumed.
    var resumePermit: TunnelResumptionValidator?
    /// The open ones.
    var tunnels: Set<TunnelID> = []
    private(set) var wasAborted = false
    private var meter = TunnelMeter()
    private var denialTimer: Timer?

    /// - Parameter id: a slot taken in the registry; released when the connection has closed.
    init(id: TunnelID, name: ClusterListenerID?, _ agent: AgentHandshake, tenant: String?, server: ServerLoop) {
        self.id = id
        self.agent = agent
        self.tenant = tenant
        self.name = name
        self.server = server
    }

    /// Starts the session on an upgraded connection.
    func start(on socket: Connection, settings: TunnelSettings) throws(EngineError) {
        session = try TunnelSession.start(on: socket, settings: settings, handler: self)
        server.node.agents.add(sharedConnection: TunnelIndex.IndexedTunnel(id: id, agent: agent, listener: name))
        server.didOpen(self)
    }

    /// Tells the agent to open its next tunnels to other nodes. The open ones are told on their own.
    func goAway() { session?.goAway() }

    /// Closes the connection if it carries no tunnel. Otherwise the agent closes it after the last one.
    func end() {
        if session?.streamCount == 0 { session?.close() }
    }

    func abort() {
        wasAborted = true
        session?.abort()
    }

    var isDenied: Bool { denialTimer != nil }

    /// Aborts the connection when its tunnels have had time to carry the resets of their sessions.
    func deny() {
        guard denialTimer == nil else { return }
        denialTimer = Timer(on: server.loop) { [unowned self] in abort() }
        denialTimer?.arm(SessionReset.deliveryTime)
    }

    /// In microseconds. It is measured once for all its tunnels.
    func roundTrip() -> UInt64? { meter.pollRoundTripTime(of: session) }

    /// The agent opens a tunnel.
    func session(_ session: TunnelSession, didAccept stream: Connection) {
        server.acceptAgent(stream, within: self)
    }

    func sessionDidMeetFault(_ session: TunnelSession) { server.node.refusals.agentFaults.count(.frame) }

    func sessionDidClose(_ session: TunnelSession, error: EngineError?) {
        self.session = nil
        denialTimer = nil
        if let name { server.node.agents.remove(id, of: name) }
        server.node.registry.leave(id)
        server.didClose(self, error)
    }
}
