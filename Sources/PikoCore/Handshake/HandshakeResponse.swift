// SPDX-License-Identifier: MIT
// What a node sends in its response to a WebSocket upgrade. The node writes it and the client reads it. A plain value;
// the default is the response of Piko 0.9. The client uses it only to choose its next dial and to inform the user.

/// Why clients cannot use HTTPS for an endpoint.
public enum MissingCertificateReason: String, Sendable {
    /// Randomly generated endpoint names get no certificate of their own.
    case randomName = "random-name"
    /// The endpoint's name has characters that certificate authorities do not accept.
    case name
    /// The authority issues no more certificates this week.
    case limit
    /// The server has asked for a certificate and got none.
    case refused
}

/// How a forward's TCP session reaches the tunnel, if the session is a stream of a shared yamux connection. That
/// connection has pings of its own.
public enum ForwardStreamRouting: String, Sendable {
    case shared
    /// The tunnel is on another loop, so the node copies each byte through a socket pair.
    case detour
}

public struct HandshakeResponse: Equatable, Sendable {
    /// The level of reports that this node understands; see `PeerSupport`.
    public static let currentHealthVersion = 4
    private static let maxNodeIDLength = 256
    private static let maxNodes = 100_000

    public var nodeID: String?
    /// The number of active nodes in the cluster, including this one.
    public var nodeCount: Int?
    /// The node supports half-close: an empty binary WebSocket message ends one direction.
    public var acceptsHalfClose = false
    /// The health reports that the node understands; nil: none.
    public var healthVersion: Int?
    /// Custom domains of the endpoint.
    public var hosts: [String] = []
    /// Where clients reach endpoints.
    public var publicURL: PublicURL?
    /// The agent's address as the node sees it. If set, `publicURL` is valid only on the node's own machine.
    public var seenAs: String?
    /// The public addresses of a TCP or UDP endpoint. An empty host stands for the server's own.
    public var ports: [HostPort] = []
    /// nil if clients can use HTTPS.
    public var missingCertificate: MissingCertificateReason?
    /// The address of another agent that serves the endpoint, or "?" if the node withholds it.
    public var otherAgent: String?
    /// Each stream begins with a StreamPreamble, so that sessions can be resumed.
    public var sendsPreambles = false
    /// The node opens a channel for UDP clients, not a stream for each.
    public var hasChannels = false
    /// The node names the caller of each stream: in a StreamAuditHeader, or for HTTP in `x-piko-caller`.
    public var namesCallers = false
    /// The node supports network listeners, and requires their clients to have a token or a login.
    public var confirmsNetwork = false
    /// The node ranks the tunnel as a standby.
    public var confirmsStandby = false
    /// The node's timeouts wait while a service reads the bytes that the agent has buffered.
    public var waitsForProgress = false
    /// The node's confirmation of the agent's `allow` list (see `AllowedClients`); nil if the node does not enforce the
    /// agent's list.
    public var allow: String?
    /// The LaneSecret of the tunnel; nil: it can have no lanes.
    public var laneSecret: String?
    /// The connection has become a lane of a tunnel.
    public var confirmsLane = false
    /// The node that relays the connection; nil if the agent has connected to this node directly.
    public var via: String?
    /// The secret that resumes the tunnel or shared connection; nil: it cannot be resumed.
    public var sessionSecret: String?
    /// The node has resumed the existing session on this connection.
    public var confirmsResumption = false
    /// Sent to a forward: the id of the listener that holds the session, or nil if the session cannot be resumed. If
    /// `acceptsStreams` is set, it is the id of the endpoint's only listener.
    public var listener: String?
    /// Sent to a forward: the id of the agent that serves the session, if the agent has sticky sessions.
    public var mark: StickyAgentID?
    /// To a forward: the node still waits for the agent. The final response follows in a WebSocket message.
    public var isHeartbeat = false
    /// To a forward: the WebSocket carries a yamux session, not the bytes of a service.
    public var acceptsStreams = false
    /// Sent to a forward: how the session's stream reaches the tunnel; nil if the session has a connection of its own.
    public var path: ForwardStreamRouting?
    /// Set in a 502 response if an agent may already have received the request. `ClientConnection` writes this field.
    public private(set) var isLost = false
    /// Sent to a peer: the event loops that have tunnels of the endpoint (`LoopList`). `UpstreamLeg` reads this field.
    public var loops: [Int] = []
    /// A proxy has removed the fields that confirm a framing, so the client would take frames for payload.
    public private(set) var hasUnknownFraming = false

    private var isFramed: Bool {
        sendsPreambles || hasChannels || acceptsStreams || isHeartbeat || sessionSecret != nil || listener != nil
    }

    public init(nodeID: String? = nil, nodeCount: Int? = nil) {
        self.nodeID = nodeID
        self.nodeCount = nodeCount
    }

    /// Ignores implausible values.
    public init(_ fields: HeadFields) {
        // The ID is sent back in a comma-separated list.
        let id = fields.printableText(.node, limit: Self.maxNodeIDLength) ?? ""
        nodeID = id.isEmpty || id.contains(",") ? nil : id
        nodeCount = fields.text(.nodes, limit: 8).flatMap { Int($0) }.map { min(max($0, 1), Self.maxNodes) }
        acceptsHalfClose = fields.has(.halfClose)
        isHeartbeat = fields.has(.heartbeat)
        acceptsStreams = fields.has(.streams)
        path = fields.printableText(.path).flatMap(ForwardStreamRouting.init)
        isLost = fields.has(.lost)
        healthVersion = fields.printableText(.health).flatMap { Int($0) }
        hosts = fields.printableText(.hosts)?.split(separator: ",").prefix(3).map(String.init) ?? []
        publicURL = fields.printableText(.publicURL).flatMap { PublicURL($0) }
        seenAs = fields.printableText(.seenAs)
        ports = fields.printableText(.ports)?.split(separator: ",").compactMap { HostPort($0) } ?? []
        missingCertificate = fields.printableText(.noCertificate).flatMap(MissingCertificateReason.init)
        otherAgent = fields.printableText(.shared)
        sendsPreambles = fields.printableText(.resume) != nil
        hasChannels = fields.printableText(.channel) != nil
        namesCallers = fields.printableText(.callers) != nil
        confirmsNetwork = namesCallers && fields.printableText(.service) == ServiceProtocol.network.rawValue
        confirmsStandby = fields.has(.standby)
        waitsForProgress = fields.has(.progress)
        allow = fields.printableText(.allow)
        laneSecret = fields.printableText(.lanes)
        confirmsLane = fields.printableText(.lane) != nil
        via = fields.text(.via, limit: Self.maxNodeIDLength)
        sessionSecret = fields.printableText(.session)
        confirmsResumption = fields.has(.attempt)
        listener = fields.printableText(.listener)
        mark = fields.printableText(.mark).flatMap { StickyAgentID($0) }
        hasUnknownFraming = !isFramed && fields.has(.framed)
    }

    /// The fields, each with its line end.
    public var lines: EscapedHeadText {
        var writer = HandshakeWriter()
        writer.add(.node, value: nodeID)
        writer.add(.nodes, value: nodeCount)
        writer.add(.halfClose, if: acceptsHalfClose)
        writer.add(.heartbeat, if: isHeartbeat)
        writer.add(.health, value: healthVersion)
        writer.add(.hosts, list: hosts)
        writer.add(.publicURL, value: publicURL)
        writer.add(.seenAs, value: seenAs)
        writer.add(.ports, list: ports)
        writer.add(.noCertificate, value: missingCertificate?.rawValue)
        writer.add(.shared, value: otherAgent)
        writer.add(.resume, if: sendsPreambles)
        writer.add(.channel, if: hasChannels)
        writer.add(.callers, if: namesCallers)
        writer.add(.service, value: confirmsNetwork ? ServiceProtocol.network.rawValue : nil)
        writer.add(.standby, if: confirmsStandby)
        writer.add(.progress, if: waitsForProgress)
        writer.add(.allow, value: allow)
        writer.add(.lanes, value: laneSecret)
        writer.add(.lane, if: confirmsLane)
        writer.add(.via, value: via)
        writer.add(.session, value: sessionSecret)
        writer.add(.attempt, if: confirmsResumption)
        writer.add(.listener, value: listener)
        writer.add(.mark, value: mark)
        writer.add(.streams, if: acceptsStreams)
        writer.add(.path, value: path?.rawValue)
        writer.add(.loops, list: loops)
        return writer.lines
    }

    /// The field by which a client detects `hasUnknownFraming` in a 101.
    public var framingLine: EscapedHeadText {
        var writer = HandshakeWriter()
        writer.add(.framed, if: isFramed)
        return writer.lines
    }

    /// Confirms the options of a tunnel. Options that change the bytes of the streams are not confirmed to Piko 0.9
    /// agents.
    /// - Parameter rules: those of `access`.
    public mutating func confirmTunnelOptions(of request: HandshakeRequest, isOurAgent: Bool, rules: AccessRules) {
        healthVersion = Self.currentHealthVersion
        allow = request.allowedClients?.confirmationFieldValue(checkedAgainst: rules)
        hasChannels = isOurAgent && request.usesChannel
        namesCallers = isOurAgent && request.getsCallers
        confirmsNetwork = namesCallers && request.service == .network
        confirmsStandby = request.isStandby
    }

    public var supports: PeerSupport {
        let reports: PeerSupport = (healthVersion ?? 0) >= Self.currentHealthVersion ? .reports : []
        return [reports, sendsPreambles ? .preambles : [], hasChannels ? .channels : [], namesCallers ? .callers : []]
    }

    public var checksAllow: Bool { allow != nil }
    /// The groups of the agent's list that no rule of the server names.
    public var unknownGroups: [String] { allow.map(AllowedClients.unknownGroups) ?? [] }
}
