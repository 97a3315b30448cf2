// SPDX-License-Identifier: MIT
// What a server node reports about itself and the endpoint when it answers a dial, in `x-piko-` fields that an original
// node does not send. A plain value read from untrusted bytes; it is used only to choose the next dial and to inform
// the user.

import PikoCore
import PikoEngine

/// Why clients cannot use HTTPS for an endpoint.
public enum MissingCertificate: String, Sendable {
    /// Names that piko has made up get no certificate of their own.
    case randomName = "random-name"
    /// Authorities issue none for a name with such characters.
    case name
    /// The authority issues no more certificates this week.
    case limit
    /// The server has asked for a certificate and got none.
    case refused
}

/// The node that answered a dial.
public struct AnsweringNode: Equatable, Sendable {
    /// nil if the node does not send its name.
    public var id: String?
    /// The number of nodes in its cluster, itself included; 1 if the node does not send it.
    public var nodes = 1
    /// Where it was reached; nil through a proxy.
    var address: SocketAddress?
    /// Where clients reach endpoints; nil if the node does not say.
    public var publicURL: PublicURL?
    /// Custom domains of the endpoint.
    public var hosts: [String] = []
    /// Addresses that lead clients to a TCP endpoint. Those without a host are ports of the server.
    public var ports: [HostPort] = []
    /// The address of another agent that serves the same endpoint, or "?" if the node does not tell it; nil if there is
    /// none.
    public var otherAgent: String?
    /// nil if clients can use HTTPS, or if the node does not say.
    public var missingCertificate: MissingCertificate?
    /// Whether the node begins each stream with a StreamPreamble, so that connections can be resumed.
    var sendsPreambles = false
    /// Whether the node opens a channel for UDP clients, not a stream for each.
    var hasChannels = false
    /// Whether the node wants to know if the service is ill (ServiceHealth).
    var takesHealth = false
    /// Whether it also wants to know when the service restarts (ServiceOutage).
    var takesOutages = false
    /// Whether it knows all reasons of ServiceHealth, and keeps a stop apart from them.
    var takesReasons = false
    /// Whether it names the caller of each stream: in a SessionHeader, or for HTTP in `x-piko-caller`.
    var namesCallers = false
    /// Whether it has confirmed a network listener, which it opens to clients with a token or a login only.
    var confirmsNetwork = false
    /// Whether the node checks whom the agent lets in (AllowedClients). Older nodes let in everybody.
    var checksAllow = false
    /// The groups of the agent's list that no rule of the server names.
    public var unknownGroups: [String] = []
    /// What the lanes of this tunnel name it by; nil: it can have none.
    var laneSecret: String?
    /// Whether the node has made the connection a lane of a tunnel.
    var confirmsLane = false
    /// The agent's listener that serves a resumable connection; nil if the connection cannot be resumed.
    var listener: String?
    /// The agent that serves a TCP connection, if it is sticky.
    var mark: AgentMark?

    private static let longestID = 256
    private static let maxNodes = 100_000

    public init(id: String? = nil, nodes: Int = 1) {
        self.id = id
        self.nodes = nodes
    }

    /// Reads the values of the two fields. A name that cannot be sent back in a comma-separated list is ignored.
    init(name: UnsafeRawBufferPointer?, nodes count: UnsafeRawBufferPointer?) {
        if let name, !name.isEmpty, name.count <= Self.longestID,
            name.allSatisfy({ $0 > 0x20 && $0 < 0x7F && $0 != 0x2C })
        {
            id = String(decoding: name, as: UTF8.self)
        }
        let text = count.map { String(decoding: $0.prefix(8), as: UTF8.self) } ?? ""
        nodes = min(max(Int(text) ?? 1, 1), Self.maxNodes)
    }

    /// Reads the fields for the user.
    /// - Parameter localAddress: the agent's own end of the connection. A URL with `x-piko-seen-as` is valid only if
    ///   the node sees the same address, because then both run on one machine.
    mutating func readNotes(_ fields: HeadFields, localAddress: String?) {
        func text(_ name: StaticString) -> String? {
            fields.value(named: name).flatMap { value in
                let isPlain = value.count <= 300 && value.allSatisfy { $0 > 0x20 && $0 < 0x7F }
                return isPlain ? String(decoding: value, as: UTF8.self) : nil
            }
        }
        let seenAs = text("x-piko-seen-as")
        if seenAs == nil || seenAs == localAddress { publicURL = text("x-piko-public-url").flatMap { PublicURL($0) } }
        ports = text("x-piko-ports")?.split(separator: ",").compactMap { HostPort($0) } ?? []
        otherAgent = text("x-piko-shared")
        missingCertificate = text("x-piko-no-certificate").flatMap(MissingCertificate.init)
        sendsPreambles = text("x-piko-resume") != nil
        hasChannels = text("x-piko-channel") != nil
        takesHealth = text("x-piko-health") != nil
        takesOutages = text("x-piko-health").flatMap { Int($0) }.map { $0 >= 2 } ?? false
        takesReasons = text("x-piko-health").flatMap { Int($0) }.map { $0 >= 3 } ?? false
        hosts = text("x-piko-hosts")?.split(separator: ",").prefix(3).map(String.init) ?? []
        namesCallers = text("x-piko-callers") != nil
        confirmsNetwork = namesCallers && text("x-piko-protocol") == ServiceProtocol.network.rawValue
        let allow = text("x-piko-allow")
        checksAllow = allow != nil
        unknownGroups = allow.map { AllowedClients.unknownGroups($0) } ?? []
        laneSecret = text("x-piko-lanes")
        confirmsLane = text("x-piko-lane") != nil
        listener = text("x-piko-listener")
        mark = text("x-piko-mark").flatMap { AgentMark($0) }
    }
}
