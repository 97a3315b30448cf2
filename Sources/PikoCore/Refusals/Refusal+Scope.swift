// SPDX-License-Identifier: MIT
// Whether a refusal shows that a forward is broken, or only one of its endpoints. Pure.

extension Refusal {
    /// Whether the server works for this forward, and has refused only one endpoint or tenant. Such a refusal leaves
    /// the forward ready: its other endpoints may belong to other customers.
    public func concernsOneEndpoint(of forward: ForwardConfiguration) -> Bool {
        guard !isForeign, receivedPath == nil else { return false }

        switch reason {
        // Without a cause, the limit is that of the whole node.
        case .proxy(.tooManyConnections): return cause == .tenantLimit || cause == .fairShare
        case .proxy(.overloaded), .proxy(.agentGone), .proxy(.passesTLS): return true
        // A token that does not open the forward's only endpoint is as useless as an expired one.
        case .token(.notPermitted): return forward.hasSeveralEndpoints
        case .loginRequired:
            let hasToken = !forward.connect.token.isEmpty || !forward.connect.tokenFile.isEmpty
            return hasToken && !acceptsTokens && forward.hasSeveralEndpoints
        default: return status == 403 || status == 502 || status == 504
        }
    }
}

extension ForwardConfiguration {
    fileprivate var hasSeveralEndpoints: Bool {
        !proxy.addr.isEmpty || !networkEndpoint.isEmpty || ports.contains { $0.endpointID != ports[0].endpointID }
    }
}
