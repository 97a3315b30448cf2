// SPDX-License-Identifier: MIT
// A problem that a component of a node reports for `piko server status problems`. Nodes gossip it. A plain value.

public struct ProblemReport: Codable, Equatable, Sendable {
    /// Not an enum, because a newer peer may send a cause that this version does not know.
    public struct Cause: RawRepresentable, Codable, Hashable, Sendable {
        public let rawValue: String

        public init(rawValue: String) { self.rawValue = rawValue }

        /// Subject: the configuration key of the folder. Detail: the error.
        public static let diskFull = Self(rawValue: "disk")
        /// Subject: the limit. Detail: what is refused.
        public static let limitReached = Self(rawValue: "limit")
        /// Like `limitReached`, for a limit that one client can reach alone.
        public static let quotaReached = Self(rawValue: "quota")
        /// Subject: the limit and the tenant, separated by a space.
        public static let tenantLimitReached = Self(rawValue: "tenant")
        /// Subject: the UDP port. Detail: the key that turns the limit off.
        public static let amplificationLimit = Self(rawValue: "packets")
        /// Detail: the error.
        public static let reloadRejected = Self(rawValue: "reload")
        /// Subject: "proxy" or "admin", a space, and the advertised address. Detail: what the node has seen.
        public static let wrongAddress = Self(rawValue: "address")
        /// Subject: the agent. Detail: why it could not connect.
        public static let agentOutage = Self(rawValue: "outage")
        /// Subject: the client's IP address. Detail: the error.
        public static let handshakeFailed = Self(rawValue: "handshake")
        /// Subject: the endpoint, or empty for the node's clients as a whole. Detail: the error.
        public static let suddenRefusals = Self(rawValue: "refusals")
        /// Subject: the endpoint. Detail: the agent that does not acknowledge the node's TCP packets.
        public static let packetsLost = Self(rawValue: "lost packets")
        /// Subject: the agent.
        public static let noSecondNode = Self(rawValue: "one node")
        /// Detail: the error.
        public static let webhookFailed = Self(rawValue: "notify")
        /// New certificate files are invalid, so the node keeps using the old ones.
        public static let invalidCertificateFiles = Self(rawValue: "files")
        /// Detail: the pin of the key that the node started with.
        public static let keyChanged = Self(rawValue: "new key")
        /// Subject: the key that is not set.
        public static let cannotOrderCertificates = Self(rawValue: "orders")
        /// Subject: the id. Detail: the other node's address.
        public static let duplicateNodeID = Self(rawValue: "node")
        /// Subject: the node. Detail: the addresses of `cluster.join` that time out.
        public static let isolatedNode = Self(rawValue: "isolated")
        /// Subject: the other node's host.
        public static let gossipKeysDiffer = Self(rawValue: "gossip")
        /// Subject: the port whose JSON Web Key Set cannot be read. Detail: the error.
        public static let missingKeySet = Self(rawValue: "keys")
        /// Like `missingKeySet`, but the port has an earlier key set.
        public static let staleKeySet = Self(rawValue: "old keys")
        /// Subject: the issuer. Detail: the error.
        public static let missingWorkloadKeys = Self(rawValue: "workload keys")
        /// Detail: the error of the SSO provider.
        public static let providerFails = Self(rawValue: "sso")
        /// Subject: the endpoint, the agent's process and its name, one per line. Detail: the reason.
        public static let unhealthyService = Self(rawValue: "ill")
        /// Subject: the enrolment key's name. Detail: its expiry in seconds since 1970.
        public static let deviceKeyExpires = Self(rawValue: "key")
        /// Detail: the device's address.
        public static let missingDeviceID = Self(rawValue: "device id")
        /// Subject: the device. Detail: the machines' addresses.
        public static let duplicateDevice = Self(rawValue: "twins")
        /// Subject: the peer. Detail: the feature.
        public static let featureNotEnforced = Self(rawValue: "unenforced")
    }

    private enum CodingKeys: String, CodingKey {
        case cause = "about"
        case subject, detail, since
    }

    public var cause: Cause
    public var subject: String
    public var detail: String
    public var since: WallTime

    public init(_ cause: Cause, subject: String, detail: String, since: WallTime) {
        self.cause = cause
        self.subject = subject
        self.detail = detail
        self.since = since
    }
}
