// SPDX-License-Identifier: MIT
// The values that a TCP session and the connection to its endpoint exchange: what the session needs, where it may send
// its upgrade request, and why that attempt has failed.

typealias EndpointSessionID = Int
typealias SharedConnectionID = Int

/// Why a session needs a transport.
enum TransportNeed: Equatable {
    case open
    /// The node of this shared connection has refused the new session, but another node may serve it.
    case openElsewhere(refusedBy: SharedConnectionID)
    /// Streams do not work for the new session.
    case openWithoutStream
    case resume(listener: String)
    /// A large transfer leaves its stream.
    case move
    /// The session has closed, and its agent does not know that yet.
    case farewell
}

/// Where a session may send its upgrade request.
enum TransportRoute: Equatable {
    /// `earlyBytesAgent` is the only listener that may receive `EarlyBytes`; nil if none may be sent.
    case stream(SharedConnectionID, earlyBytesAgent: String?)
    /// A new WebSocket. If the node accepts the offer, it becomes a shared connection, and the session gets a stream.
    case socket(offersStreams: Bool)

    var sharedConnection: SharedConnectionID? {
        if case .stream(let id, _) = self { id } else { nil }
    }
}

/// Why an attempt has brought no transport.
enum AttemptFailure: Equatable {
    /// The connection to the server has failed.
    case unreachable
    /// The ingress has found no node, or the node has broken off its response.
    case nodeLost
    /// No response has arrived in time.
    case silent
    /// The shared connection takes no more streams. The node has not read the request.
    case unread
    /// The node has authorized the shared connection, but none of its streams. So an ingress must be adding the token,
    /// which it cannot do inside a stream.
    case tokenFromIngress
    /// The node knows no agent of the endpoint.
    case offline
    /// Another 502 or 503 of the node.
    case unavailable
    /// The node has lost the agent, which may have received the request.
    case agentLost
    /// The agent that held the session has exited.
    case agentGone
    /// The access has ended for good.
    case denied
    /// Any other error, which may concern this session alone.
    case refused

    var reachedNoNode: Bool { self == .unreachable || self == .nodeLost || self == .silent }
}
