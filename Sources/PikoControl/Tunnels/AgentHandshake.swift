// SPDX-License-Identifier: MIT
// What admission needs from the request that opens a tunnel: addresses, credentials and capabilities. A plain value,
// any thread.

import PikoCore
import PikoEngine
import PikoRuntime

/// The verified handshake of one connection. It stays on its node; lists and peers get a `FleetAgent`.
package struct AgentHandshake: Sendable {
    /// The TCP peer address, which may be that of a load balancer. Device records store and compare this address, so it
    /// must not depend on `proxy.trusted_proxies`.
    package var address: SocketAddress?
    /// The agent's own address, for rules, logs and status pages.
    package var client = ClientAddress.unknown
    /// The address to display. It includes the port, unless a load balancer is in between.
    var shownAddress: String? { client.host == nil ? nil : client.textWithPort }
    /// The id of the node that has relayed the dial; nil if the agent has connected to this node directly.
    var via: String?
    /// Whether a proxy carries the connection. A close then does not prove that the agent has exited.
    var isBehindProxy = false
    /// Whether the connection is a stream inside a shared connection.
    var isNested = false
    /// The agent's file lock, scoped to its machine, tenant and subject; nil if it holds none.
    var lock: AgentLivenessLock?
    /// When its process started; nil for Go Piko.
    var startedAt: Deadline?
    var connectedAt: Deadline = .distantPast
    /// How long the agent keeps an interrupted session. An agent that announces no time gets the default.
    var resumeTimeout: TimeAmount = .minutes(2)
    /// Empty for Piko 0.9, which does not announce it.
    var version = ""
    /// Its `connect.name`; empty if it has none.
    var label = ""
    /// What the agent's token or login permits; nil if the port requires no authentication.
    package var grant: TokenGrant?
    /// Whether the request had credentials, even if the port ignored them.
    var hasSentCredentials: Bool = false
    /// The agent's identity, from its token or login.
    package var bearer: TokenIdentifiers? { grant?.bearer }
    /// A random id of the agent's process, so that a reconnect is not taken for a second agent. nil for Piko 0.9.
    var process: UInt64?
    var processID: String? { process.map { String($0, radix: 16) } }
    package var tenant = ""
    /// Whether its service speaks UDP. Such an agent shares no clients or ports with agents for HTTP or TCP.
    var isUDP = false
    /// The agent refuses to share its endpoint.
    var isExclusive = false
    var isStandby = false
    var supports: PeerSupport = []
    /// Distinguishes a device from other machines that run a copy of its disk.
    package var machineID: String?
    /// The name of the device, by its token; nil for other agents.
    package var device: String?
    /// Other nodes that the agent's process was connected to. Tunnels of the endpoint there may be the agent's own.
    package var visited: [String] = []

    init() {}

    /// - Parameter fields: those of the agent's request, which has `User-Agent: piko/VERSION`.
    init(
        _ request: HandshakeRequest, fields: HeadFields, grant: TokenGrant?, from address: SocketAddress?,
        client: ClientAddress = .unknown
    ) {
        self.address = address
        self.client = client
        self.grant = grant
        hasSentCredentials =
            fields.value(named: "authorization") != nil || fields.value(named: "x-piko-authorization") != nil
        supports = request.supports
        if let name = fields.value(named: "user-agent"), name.starts(with: "piko".utf8) {
            supports.insert(.handover)
            let number = name.starts(with: "piko/".utf8) ? name.dropFirst(5).prefix(32) : name.prefix(0)
            version = String(decoding: number, as: UTF8.self)
        }
        process = request.process.flatMap { UInt64($0, radix: 16) }
        if grant?.identity == nil { tenant = grant?.bearer.tenant ?? request.tenant }
        label = request.label
        isUDP = request.service == .udp
        isExclusive = request.isExclusive
        isStandby = request.isStandby
        machineID = request.machineID
        device = bearer?.isDevice == true ? bearer?.subject : nil
        visited = request.visited
        connectedAt = .now
        if let uptime = request.uptime { startedAt = connectedAt - uptime }
        if let timeout = request.resumeTimeout { resumeTimeout = timeout }
        lock = request.lock.flatMap { AgentLivenessLock($0, of: self) }
    }

    /// - Parameter endpoint: nil if the request names no endpoint.
    func addLogFields(to line: inout LogLine, endpoint: String?) {
        if let endpoint { line.add("endpoint_id", endpoint) }
        if let shownAddress { line.add("peer", shownAddress) }
        if !version.isEmpty { line.add("version", version) }
        if !label.isEmpty { line.add("label", label) }
        if let bearer {
            line.add("name", bearer.name)
            line.add(subjectOf: bearer.workload)
            if !bearer.firstKey.isEmpty, bearer.firstKey != bearer.name { line.add("key", bearer.firstKey) }
        }
    }
}

extension FleetAgent {
    init(_ handshake: AgentHandshake, endpoint: String) {
        let name = handshake.bearer?.name ?? ""
        let address = handshake.client.text
        self.init(
            id: handshake.processID
                ?? Self.syntheticID(
                    name: name, isSubject: handshake.bearer?.subject != nil, tenant: handshake.tenant,
                    address: address, endpoint: endpoint))
        self.name = name
        self.address = address
        tenant = handshake.tenant
        version = handshake.version
        details.label = handshake.label
        endpoints = [endpoint]
    }

    /// Describes the tunnel's agent without load and round trip. Measuring them would ping idle agents each minute.
    init(presenceOf tunnel: ServerTunnel, node: String) {
        self.init(tunnel.agent, endpoint: tunnel.endpoint)
        nodes = [node]
        since = tunnel.connectedAt.rounded(.down)
        owner = tunnel.owner
        revocableNames = tunnel.agent.grant?.names ?? []
    }
}
