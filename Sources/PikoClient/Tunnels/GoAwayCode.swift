// SPDX-License-Identifier: MIT
// The code of a node's yamux go away frame: why the agent should move a tunnel, or a notice about the tunnel. A value;
// any thread. Any other code is treated like `nodeLeaves`.

/// The code of a node's go away frame. yamux itself defines 0 to 2.
public enum GoAwayCode: UInt32, Sendable {
    /// The node is shutting down and accepts no more tunnels.
    case nodeLeaves = 0
    /// The node has more than its share of tunnels. The agent may keep the tunnel if there is no other node.
    case tooManyHere = 16
    /// Another agent serves the endpoint, too. The tunnel stays. Only for agents that send `x-piko-notes`.
    case shared = 17
    /// The node cannot get a certificate for the endpoint, so clients cannot use HTTPS. The tunnel stays. Only for
    /// agents that send `x-piko-certificate-notes`.
    case noCertificate = 18
    /// Like `noCertificate`, because the weekly limit of certificates is reached.
    case certificateLimit = 19
    /// The tunnel's token is signed with a key that is being rotated out. The tunnel stays. Only for agents that send
    /// `x-piko-key-notes`.
    case oldKey = 20
    /// The tunnel's token will expire. The tunnel stays. Only for agents that send `x-piko-renewal`.
    case tokenExpires = 21
}
