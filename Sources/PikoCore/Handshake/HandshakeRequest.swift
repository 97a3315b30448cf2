// SPDX-License-Identifier: MIT
// What an agent or a forward sends in its WebSocket upgrade. The client writes it and the node reads it. A plain
// value; the default is the request of Piko 0.9.

public struct HandshakeRequest: Equatable, Sendable {
    /// The tenant's id; empty if there is no tenant.
    public var tenant = ""
    /// From an agent: the ID of its listener or of its shared connections, so that a node recognizes a reconnect. From
    /// a forward: the listener that holds the session to resume.
    public var listener: String?
    /// A random id of the agent's process. It keeps the node from reporting a conflict between two tunnels of one
    /// agent.
    public var process: String?
    /// See `AgentLabel`; empty if the agent has none.
    public var label = ""
    /// The kernel lock that the agent's process holds until it exits; nil if it has none.
    public var lock: AgentLivenessLock?
    /// How long the agent's process has been running. Only a new process can replace a lost agent. From a forward that
    /// resumes a session: the age of the session.
    public var uptime: TimeAmount?
    /// The address that the agent's socket is connected to. If it is not the node's, a proxy is in between.
    public var dialled: String?
    /// The notices that the agent accepts.
    public var supports: PeerSupport = []
    /// Distinguishes the machine of a device from others with a copy of its disk.
    public var machineID: String?
    /// The agent refuses to share its endpoint.
    public var isExclusive = false
    /// The agent gets new work only if no other agent of the endpoint can take it.
    public var isStandby = false
    /// The ID of the service if the listener has sticky sessions; otherwise nil.
    public var stickyService: String?
    /// The field value of AllowedClients; nil: all clients that the node's rules allow.
    public var allow: String?
    /// The nodes that had a tunnel of this listener.
    public var visited: [String] = []
    /// The service's protocol by name, because a newer agent may send one that this node does not know.
    public var serviceName: String?
    /// How long the agent waits for a silent node.
    public var lostTimeout: TimeAmount?
    /// The agent resumes TCP sessions.
    public var offersResumption = false
    /// How long the agent keeps an interrupted session.
    public var resumeTimeout: TimeAmount?
    /// The agent asks the node to send the caller's name with each stream, for the audit log.
    public var wantsCallers = false
    /// The agent accepts one channel for all UDP clients.
    public var offersChannel = false
    public var proxyProtocol: ProxyProtocol?
    /// The nodes that already have a tunnel of this listener. They refuse the request.
    public var connected: [String] = []
    /// The service is unhealthy, or was not checked yet.
    public var isUnchecked = false
    /// If set, the connection becomes a lane of an existing tunnel. The value is a `LaneSecret`, or the number of a UDP
    /// channel if the request names an endpoint.
    public var lane: String?
    /// With `continuesTunnel`: the node that has the tunnel. Any other node passes the dial on to it.
    public var node: String?
    /// On a first dial, "1" announces that the agent can resume this tunnel or shared connection. If `attempt` is set,
    /// the value is the secret of the session to resume.
    public var session: String?
    /// Counts the dials that resume a session, from 1.
    public var attempt: UInt32?
    /// The number of lanes that the agent offers.
    public var lanes = 0
    /// A forward can send UDP packets as datagrams.
    public var offersDatagrams = false
    /// The client supports half-close: an empty binary WebSocket message ends one direction.
    public var offersHalfClose = false
    /// The forward accepts a 101 response before an agent is found. The node then sends heartbeats and the final
    /// response inside the WebSocket.
    public var takesHeartbeats = false
    /// The forward offers to use this WebSocket for the streams of many sessions.
    public var offersStreams = false
    /// The only listener that may receive the `EarlyBytes` that follow this request; nil if none follow.
    public var agentForEarlyBytes: String?
    /// The session carries a large transfer, so it must not share a connection with others.
    public var isLarge = false

    public init() {}

    public init(_ fields: HeadFields) {
        tenant = fields.text(.tenant) ?? ""
        listener = fields.text(.listener)
        process = fields.text(.agent)
        label = fields.text(.label).map(AgentLabel.parse) ?? ""
        lock = fields.printableText(.lock).flatMap { AgentLivenessLock($0) }
        uptime = fields.text(.uptime, limit: 16).flatMap { UInt64($0) }.map(TimeAmount.milliseconds)
        dialled = fields.text(.dialled, limit: 128)
        if fields.text(.notes) == "1" { supports.insert(.sharingNotices) }
        if fields.text(.certificateNotes) == "1" { supports.insert(.certificateNotices) }
        if fields.has(.keyNotes) { supports.insert(.keyNotices) }
        if fields.has(.renewal) { supports.insert(.renewal) }
        machineID = fields.text(.machineID)
        isExclusive = fields.text(.exclusive) == "1"
        isStandby = fields.text(.standby) == "1"
        stickyService = fields.text(.sticky, limit: 64)
        allow = fields.text(.allow, limit: .max)
        visited = fields.text(.visited)?.split(separator: ",").map(String.init) ?? []
        serviceName = fields.text(.service, limit: 16)
        lostTimeout = fields.text(.lostTimeout, limit: 16).flatMap { UInt64($0) }.map(TimeAmount.milliseconds)
        offersResumption = fields.has(.resume)
        resumeTimeout = fields.text(.resumeTimeout, limit: 16).flatMap { UInt64($0) }.map(TimeAmount.milliseconds)
        wantsCallers = fields.has(.callers)
        offersChannel = fields.has(.channel)
        proxyProtocol = fields.text(.proxyProtocol, limit: 8).flatMap(ProxyProtocol.init(rawValue:))
        let nodes = fields.value(named: HandshakeField.connected.name)?.split { $0 == UInt8(ascii: ",") || $0 <= 0x20 }
        connected = nodes?.map { String(decoding: $0, as: UTF8.self) } ?? []
        isUnchecked = fields.has(.unchecked)
        lane = fields.text(.lane)
        session = fields.text(.session, limit: 80)
        attempt = fields.text(.attempt, limit: 16).map { UInt32($0) ?? 0 }
        node = fields.text(.forNode)
        lanes = max(0, fields.text(.lanes, limit: 8).flatMap { Int($0) } ?? 0)
        offersDatagrams = fields.has(.datagrams)
        offersHalfClose = fields.has(.halfClose)
        takesHeartbeats = fields.has(.heartbeat)
        offersStreams = fields.has(.streams)
        agentForEarlyBytes = fields.text(.early, limit: 64)
        isLarge = fields.has(.large)
    }

    /// Reads `offersStreams` alone, which is much cheaper than reading all fields.
    public static func offersStreams(in fields: HeadFields) -> Bool { fields.has(.streams) }

    public var fields: [(name: String, value: String)] { writer.fields }

    /// The fields, each with its line end.
    public var lines: EscapedHeadText { writer.lines }

    private var writer: HandshakeWriter {
        var writer = HandshakeWriter()
        writer.add(.tenant, value: tenant.isEmpty ? nil : tenant)
        writer.add(.datagrams, if: offersDatagrams)
        writer.add(.listener, value: listener)
        writer.add(.agent, value: process)
        writer.add(.label, value: label.isEmpty ? nil : PercentEncoding.pathSegment(label))
        writer.add(.lock, value: lock)
        writer.add(.uptime, value: uptime?.milliseconds)
        writer.add(.dialled, value: dialled)
        writer.add(.notes, if: supports.contains(.sharingNotices))
        writer.add(.certificateNotes, if: supports.contains(.certificateNotices))
        writer.add(.keyNotes, if: supports.contains(.keyNotices))
        writer.add(.renewal, if: supports.contains(.renewal))
        writer.add(.machineID, value: machineID)
        writer.add(.exclusive, if: isExclusive)
        writer.add(.standby, if: isStandby)
        writer.add(.sticky, value: stickyService)
        writer.add(.allow, value: allow)
        writer.add(.visited, list: visited)
        writer.add(.service, value: serviceName)
        writer.add(.lostTimeout, value: lostTimeout?.milliseconds)
        writer.add(.resume, if: offersResumption)
        writer.add(.resumeTimeout, value: resumeTimeout?.milliseconds)
        writer.add(.callers, if: wantsCallers)
        writer.add(.channel, if: offersChannel)
        writer.add(.proxyProtocol, value: proxyProtocol?.rawValue)
        writer.add(.connected, list: connected)
        writer.add(.unchecked, if: isUnchecked)
        writer.add(.lane, value: lane)
        writer.add(.session, value: session)
        writer.add(.attempt, value: attempt)
        writer.add(.forNode, value: node)
        writer.add(.lanes, value: lanes > 0 ? lanes : nil)
        writer.add(.halfClose, if: offersHalfClose)
        writer.add(.heartbeat, if: takesHeartbeats)
        writer.add(.streams, if: offersStreams)
        writer.add(.early, value: agentForEarlyBytes)
        writer.add(.large, if: isLarge)
        return writer
    }

    /// The service's protocol; nil if the agent sends none, or one that this node does not know.
    public var service: ServiceProtocol? { serviceName.flatMap(ServiceProtocol.init(rawValue:)) }
    public var allowedClients: AllowedClients? { allow.map { AllowedClients(fieldValue: $0.utf8) } }
    /// Whether the dial belongs to a tunnel that is open already.
    public var continuesTunnel: Bool { lane != nil || attempt != nil }
    public var usesChannel: Bool { service == .udp && offersChannel }
    /// Whether the node sends callers' names to the agent. For UDP, only the framing of a channel has room for them.
    public var getsCallers: Bool { wantsCallers && (service != .udp || usesChannel) }
}
