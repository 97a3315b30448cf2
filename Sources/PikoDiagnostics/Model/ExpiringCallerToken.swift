// SPDX-License-Identifier: MIT
// A client's or operator's token that is in use and expires within a week. Nodes gossip it. A plain value.

import PikoCore

/// A caller may send its old token to one node and its new one to another. So each node publishes the expiring tokens
/// that it has seen, and the ids of its peers' tokens whose successor it has seen.
struct ExpiringCallerToken: Codable, Equatable, Sendable {
    var id: String
    var name: String
    var isOfOperator: Bool
    /// As in `LongLivedTokenTracker.Use`.
    var holder: String
    var ends: WallTime
    /// The minute of the last use.
    var used: WallTime
    /// As in `LongLivedTokenTracker.Use`; nil for a token without a subject.
    var permissions: String?

    /// Whether another token of the same holder replaces this one; not if it is about to expire too. Tokens without a
    /// subject may belong to different callers, and one subject may have a token for each customer. So unless subject
    /// and permissions are equal, the use of this token must also have ended when that of the other began.
    func isReplaced(byTokenThatExpires expiry: WallTime, permissions other: String, firstUsed: WallTime) -> Bool {
        expiry > ends + TokenExpiryWarning.period && (permissions == other || firstUsed >= used)
    }
}
