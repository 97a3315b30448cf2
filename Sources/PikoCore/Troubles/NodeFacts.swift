// SPDX-License-Identifier: MIT
// What a node knows that could be a trouble. Nodes tell each other these facts as JSON, and Troubles makes the list of
// them. Plain values, any thread. All times are in seconds since 1970.

/// The facts of one node.
public struct NodeFacts: Codable, Equatable, Sendable {
    /// Requests of the last minute to one endpoint.
    public struct Requests: Codable, Equatable, Sendable {
        public var endpoint: String
        public var count: UInt64
        /// Responses with a status of 500 or above.
        public var failed: UInt64
        /// Why the newest of them has failed; nil: the service has sent the error.
        public var cause: String?

        public init(endpoint: String, count: UInt64, failed: UInt64, cause: String? = nil) {
            (self.endpoint, self.count, self.failed, self.cause) = (endpoint, count, failed, cause)
        }
    }

    /// Another node that this one does not reach.
    public struct Link: Codable, Equatable, Sendable {
        public var node: String
        /// "proxy", "admin" or "gossip"; "udp": gossip arrives over TCP only. See Troubles.
        public var port: String
        public var reason: String
        public var advice: String
        public var since: Double

        public init(to node: String, port: String, reason: String = "", advice: String = "", since: Double) {
            (self.node, self.port, self.reason, self.advice, self.since) = (node, port, reason, advice, since)
        }
    }

    /// A certificate that ends soon, or that piko could not order.
    public struct Certificate: Codable, Equatable, Sendable {
        /// The port whose own certificate it is; nil: that of a host name.
        public var port: String?
        public var host: String?
        /// nil: there is none yet.
        public var ends: Double?
        /// Whether piko renews it.
        public var isAutomatic: Bool
        /// Why the last order for it has failed.
        public var failure: String?

        public init(port: String? = nil, host: String? = nil, ends: Double?, isAutomatic: Bool = false) {
            (self.port, self.host, self.ends, self.isAutomatic) = (port, host, ends, isAutomatic)
        }
    }

    /// Something that a part of the node has noticed a moment ago.
    public struct Notice: Codable, Equatable, Sendable {
        /// Such as "disk". NoticeTroubles.swift has all of them.
        public var about: String
        public var subject: String
        public var detail: String
        public var since: Double

        public init(_ about: String, _ subject: String, _ detail: String, since: Double) {
            (self.about, self.subject, self.detail, self.since) = (about, subject, detail, since)
        }
    }

    /// An endpoint that has lost its last agent.
    public struct Loss: Codable, Equatable, Sendable {
        public var endpoint: String
        public var since: Double

        public init(_ endpoint: String, since: Double) { (self.endpoint, self.since) = (endpoint, since) }
    }

    /// An agent's token that ends within a week.
    public struct Token: Codable, Equatable, Sendable {
        public var name: String
        public var ends: Double

        public init(name: String, ends: Double) { (self.name, self.ends) = (name, ends) }
    }

    public var id: String
    public var version: String
    /// The node's clock when it wrote this.
    public var time: Double
    /// When the node was started.
    public var started: Double
    /// How many seconds the node's clock is ahead of that of the node that has received this; nil: not known.
    public var lead: Double?
    /// The node starts or stops, so its ports may be closed.
    public var isAway: Bool?
    /// The tunnels of agents to all nodes that this one reaches; nil: not known.
    public var tunnels: UInt64?
    /// The requests of the last minute, without those for names that nobody serves.
    public var requests: UInt64 = 0
    public var failed: UInt64 = 0
    /// The endpoints with the most failed requests.
    @Listed public var failing: [Requests]
    @Listed public var links: [Link]
    /// The nodes that let everybody in, although this one has rules.
    @Listed public var open: [String]
    /// The nodes that do not know parts of endpoints, if there are any parts.
    @Listed public var older: [String]
    @Listed public var certificates: [Certificate]
    @Listed public var notices: [Notice]
    @Listed public var tokens: [Token]
    @Listed public var lost: [Loss]
    /// nil for older versions.
    public var agentKeys: KeyFingerprints?

    public init(id: String, version: String, time: Double, started: Double? = nil) {
        (self.id, self.version, self.time, self.started) = (id, version, time, started ?? time)
    }

    /// Whether other nodes should hear of the change at once. Numbers alone can wait.
    public func isNews(after last: NodeFacts) -> Bool {
        var last = last
        (last.time, last.lead, last.requests, last.failed) = (time, lead, requests, failed)
        // The first and the last agent are news.
        if last.tunnels != 0, tunnels != 0 { last.tunnels = tunnels }
        return last != self || failed > 0
    }
}

/// A list that nodes of other versions may not send. It is empty then.
@propertyWrapper public struct Listed<Element: Codable & Equatable & Sendable>: Codable, Equatable, Sendable {
    public var wrappedValue: [Element]

    public init(wrappedValue: [Element] = []) { self.wrappedValue = wrappedValue }
    public init(from decoder: any Decoder) throws { wrappedValue = try [Element](from: decoder) }
    public func encode(to encoder: any Encoder) throws { try wrappedValue.encode(to: encoder) }
}

extension KeyedDecodingContainer {
    public func decode<Element>(_ type: Listed<Element>.Type, forKey key: Key) throws -> Listed<Element> {
        try decodeIfPresent(type, forKey: key) ?? Listed()
    }
}
