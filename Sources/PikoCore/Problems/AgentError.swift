// SPDX-License-Identifier: MIT
// An error that only the agent sees. It is sent to the node as the code of a go away frame, so it cannot contain a
// text, a name or an address. A plain value.

public struct AgentError: Hashable, Sendable {
    /// The raw values are part of the protocol.
    public enum Kind: UInt8, Sendable {
        /// The agent cannot connect to its service. `number` is the error code.
        case serviceDial = 1
        /// A session ended before the service sent its first byte. The three cases: an error occurred (see `number`),
        /// the service closed the session, or the client gave up.
        case sessionFailed, sessionClosed, sessionUnanswered
        /// A client gave up while the agent waited for DNS, for its TCP connection or for its TLS handshake.
        case lookupStalls, connectStalls, handshakeStalls
        /// An HTTP service ended a new connection before it responded. `number` is the error code, or 0 for a normal
        /// close.
        case responseMissing
        /// An HTTP service has sent a truncated or malformed body.
        case responseBroken
        /// The service sent a short message and closed the session, which is unusual for it (see
        /// `SessionRejectionDetector`).
        case sessionRejected
        /// One client has given up waiting for a reply, and the service has not even reacted to the close.
        case sessionStalled
        /// An HTTP service had the request, but the client or a timeout ended it before the response.
        case responseStalls
        /// Why the agent could not connect during its last outage. These have an error number or an HTTP status.
        case serverDial = 16
        case serverStatus, proxyDial, proxyStatus
        /// Further reasons for an outage, which have no number.
        case invalidResponse, tokenFile
    }

    public let kind: Kind
    /// The error's number: an errno, one of the engine's own error codes, or an HTTP status. 0 if there is none.
    public let number: UInt16

    public init(_ kind: Kind, number: UInt16 = 0) {
        self.kind = kind
        self.number = number
    }

    /// Whether the error concerns a single session. The agent sends such an error to only one node, so that it is
    /// counted once.
    public var isSessionError: Bool {
        [.sessionFailed, .sessionClosed, .sessionUnanswered, .sessionRejected, .sessionStalled].contains(kind)
    }

    public var isOutageError: Bool { kind.rawValue >= Kind.serverDial.rawValue }
}

/// An `AgentError` as text, with the agent that reported it.
public struct AgentErrorDescription: Codable, Equatable, Sendable {
    public let agent: FleetAgent.StableIdentity
    public let text: String
    /// How to fix the error; empty unless the fix is certain.
    public let advice: String

    public init(agent: FleetAgent.StableIdentity, text: String, advice: String) {
        self.agent = agent
        self.text = text
        self.advice = advice
    }
}
