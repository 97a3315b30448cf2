// SPDX-License-Identifier: MIT
// Pins a client to one upstream connection after a login with NTLM or Negotiate. A value; loop-confined.

import PikoCore
import PikoEngine

/// An upstream connection that is idle between two requests.
protocol IdleUpstream {
    var isRaw: Bool { get }
    func canTakeRequest(isRepeatable: Bool) -> Bool
    func close()
}

/// Holds the upstream connection of a logged-in client between two requests.
///
/// NTLM and Negotiate authenticate the connection, not the request. If that connection went back to a pool, another
/// client would inherit the login. So the client keeps its upstream between requests, at every hop. No other client
/// gets it, and the two connections close together.
struct UpstreamPin<Upstream: IdleUpstream> {
    /// Indirect, so that the many clients without a login pay only for a reference.
    private indirect enum State {
        case empty
        case pinned(Upstream, endpoint: String, forwardedFor: [UInt8])
    }

    private var state: State = .empty

    var isEmpty: Bool { if case .empty = state { true } else { false } }
    var upstream: Upstream? { if case .pinned(let upstream, _, _) = state { upstream } else { nil } }

    /// Whether the client's next request needs the same upstream, because this one logs in or the client is logged in.
    func isNeeded(after request: ProxyRequest, of kind: ClientKind) -> Bool {
        // A load balancer may multiplex clients, even ones with the same address. Nodes do too, but they mark a
        // connection that is reserved for one login.
        let traits = request.traits
        let isDirect = kind == .direct && !traits.claimsForward && !traits.hasTrail && request.forwardedFor.isEmpty
        let hasOneClient = traits.expectsLogin ? kind != .http2Stream : isDirect
        return (traits.logsIn && hasOneClient) || matches(request)
    }

    /// Whether the request comes from the client that has logged in, and is for the same service.
    private func matches(_ request: ProxyRequest) -> Bool {
        guard case .pinned(let upstream, let endpoint, let forwardedFor) = state else { return false }
        if upstream.isRaw, request.resolution.filter.excludesTCP { return false }
        return request.endpoint == endpoint && request.forwardedFor == forwardedFor && request.tcp == nil
    }

    mutating func keep(_ upstream: Upstream, after request: ProxyRequest) {
        close()
        state = .pinned(upstream, endpoint: request.endpoint, forwardedFor: request.forwardedFor)
    }

    /// Removes and returns the upstream on which the request's client is logged in, unless it has closed.
    mutating func take(for request: ProxyRequest) -> Upstream? {
        guard matches(request), let upstream else { return nil }
        state = .empty
        if upstream.canTakeRequest(isRepeatable: request.exchange.isRepeatable) { return upstream }

        upstream.close()
        return nil
    }

    mutating func close() {
        guard case .pinned(let upstream, _, _) = state else { return }
        state = .empty
        upstream.close()
    }
}

extension OpenedUpstream: IdleUpstream {
    func canTakeRequest(isRepeatable: Bool) -> Bool {
        let isOpen = !connection.isClosing && !connection.hasEnded && connection.keptCount == 0
        return isOpen && (isRepeatable || connection.isSilent)
    }

    func close() {
        connection.handler = nil
        connection.close()
    }
}
