// SPDX-License-Identifier: MIT
// What the failed upgrade request of a session means. Pure.

import PikoCore
import PikoEngine

/// What a session knows about an attempt, besides its error.
struct AttemptContext {
    /// The request was a stream of a shared connection.
    var isStream: Bool = false
    /// A stream of that connection has been accepted before.
    var hasServed: Bool = false
    var hasHeartbeat: Bool = false
    /// The response has `x-piko-lost`.
    var isAgentLost: Bool = false
    /// The token comes from a file, which may get a newer one.
    var mayRenewToken: Bool = false

    func classify(_ cause: DialFailure) -> AttemptFailure {
        switch cause.reason {
        case _ where cause.isTimeout: return cause.wasNodeSearching ? .refused : .silent
        case .transport(let error):
            if isStream, error == .refused || error == .goingAway { return .unread }
            return hasReachedNode ? .nodeLost : .unreachable
        case .proxy: return .unreachable
        case .refused(let refusal): return classify(refusal)
        case .malformed, .invalidUpgrade, .unsupported, .token: return .refused
        }
    }

    /// No ingress responds in a stream, or after a heartbeat.
    private var hasReachedNode: Bool { isStream || hasHeartbeat }

    private func classify(_ refusal: Refusal) -> AttemptFailure {
        if isAgentLost { return .agentLost }
        if refusal.status == 401, isStream, !hasServed { return .tokenFromIngress }
        if refusal.reason == .proxy(.agentGone) { return .agentGone }
        if refusal.isFinal || refusal.mayBeOfGateway && hasReachedNode { return .denied }
        if refusal.retry == .withNewToken, !mayRenewToken { return .denied }
        if refusal.isForeign, !hasReachedNode { return (502...504).contains(refusal.status) ? .nodeLost : .refused }
        if refusal.reason == .proxy(.noUpstreams) { return .offline }
        // The node has tried each agent. Another node would only wait for the same timeouts.
        if refusal.cause == .dialTimeout { return .refused }
        return refusal.status == 502 || refusal.status == 503 ? .unavailable : .refused
    }
}
