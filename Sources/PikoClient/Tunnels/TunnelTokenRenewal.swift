// SPDX-License-Identifier: MIT
// Decides whether an agent presents its current token in an open tunnel. A plain value; it knows tokens by their hash.

/// The token that a node holds for one tunnel, and the renewal in progress.
struct TunnelTokenRenewal {
    /// The hash of the last token that the node has accepted.
    var accepted: Int
    /// Whether the owner was asked for another token, because this one has an old key.
    var isNewOneRequested = false
    private var isPresenting = false
    private var refused: Int?

    init(accepted: Int) { self.accepted = accepted }

    /// Call it when the node announces the expiry. Returns whether to present this token; if so, the caller must report
    /// the result. A refused token is presented again, because the node may have received its key since.
    mutating func beginRenewalIfNeeded(tokenHash token: Int) -> Bool {
        guard token != accepted, !isPresenting else { return false }
        isPresenting = true
        return true
    }

    mutating func renewalDidSucceed(tokenHash token: Int) {
        isPresenting = false
        accepted = token
    }

    /// Returns whether this is the first failure of the token.
    mutating func renewalDidFail(with token: Int) -> Bool {
        defer { refused = token }
        isPresenting = false
        return token != refused
    }
}
