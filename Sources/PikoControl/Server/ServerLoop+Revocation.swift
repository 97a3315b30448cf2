// SPDX-License-Identifier: MIT
// Closes tunnels and connections that are no longer permitted, and records when agents connect. Loop-confined.

import PikoClient
import PikoCore
import PikoEngine
import PikoProxy
import PikoRuntime
import PikoTokens

extension ServerLoop {
    /// Closes what a revocation, a logout or a changed rule no longer permits. New requests are checked on arrival.
    func closeDeniedConnections() {
        // Agents that connected before the port required tokens stay connected.
        for tunnel in Array(tunnels.values) where tunnel.agent.grant != nil && !tunnel.isDenied {
            let agent = Principal(tunnel.agent.grant, from: tunnel.agent.client.verified, isConnected: true)
            if let denial = access.denial(for: agent, action: .serve(tunnel.endpoint, tenant: tunnel.permit.tenant)) {
                closeDeniedTunnel(tunnel, reason: denial)
            }
        }

        for connection in Array(sharedConnections.values) where connection.agent.grant != nil {
            let agent = Principal(connection.agent.grant, isConnected: true)
            let denial = access.denial(for: agent, action: .serve(nil, tenant: connection.tenant))
            // Expiry does not close a shared connection, because its tunnels may have newer tokens.
            if denial != nil, denial != .expired { connection.deny() }
        }

        for open in Array(relays.values) {
            if let denial = access.denial(for: open.client, action: .use(open.endpoint, isUDP: open.isUDP)) {
                if !open.isForwarded { countRevokedConnection(denial, of: open.client.grant, as: \.clients) }
                open.relay.abort()
            } else if let id = open.tunnel, tunnels[id.session]?.isDenied == true {
                open.relay.abort()
            }
        }

        interruptedSessions.recheckAccess()
        for tunnel in tunnels.values { tunnel.channel?.abortDeniedClients() }

        proxy.forEachConnection { client in
            guard client.isServed else { return }
            let again = client.resolution.reevaluated(by: access.permissions.access)
            let rule = client.upstream.isRaw ? again.ruleForAnyService : again.rule
            guard let denial = access.denial(for: client.principal, using: again.scope, by: rule) else { return }
            // Only the client's own node counts the closed connection, so that it is not counted twice.
            if !client.isForwarded { countRevokedConnection(denial, of: client.request.checked?.grant, as: \.clients) }
            deny(client, reason: denial)
        }
    }

    private func deny(_ client: ClientConnection, reason denial: DenialReason) {
        guard client.state == .exchange, client.request.hasHead else { return client.cut() }

        let isAboutToken = ![DenialReason.closed, .unknownNetwork, .otherNetwork].contains(denial)
        let hasLogin = client.principal.grant?.identity != nil
        client.handle(.denied(isAboutToken && !hasLogin ? ProxyError(TokenFault(denial)) : .refusedByPolicy))
    }

    private func closeDeniedTunnel(_ tunnel: ServerTunnel, reason denial: DenialReason) {
        let mayHaveSessions = tunnel.resumes != nil && tunnel.requests > 0
        guard denial == .revoked || denial == .loggedOut else {
            upstreamLog.peer(.info, "upstream no longer permitted") { $0.add("endpoint_id", tunnel.endpoint) }
            return mayHaveSessions ? tunnel.deny(on: loop) : tunnel.end()
        }

        node.audit.log.info("disconnected") { tunnel.agent.addLogFields(to: &$0, endpoint: tunnel.endpoint) }
        countRevokedConnection(denial, of: tunnel.agent.grant, as: \.agents)
        if let listener = tunnel.resumes, tunnel.resumables.count > 0 {
            node.storedAgents.markAgentPermanentlyGone(listener)
        }
        node.storedAgents.markEndpointRevoked(tunnel.endpoint, timeout: upstreams.queueTimeout)

        // Deny the tunnel first. An abort alone would be reported as a broken tunnel.
        tunnel.deny(on: loop)
        if !mayHaveSessions { tunnel.abort() }
    }

    private func countRevokedConnection(
        _ denial: DenialReason, of grant: TokenGrant?,
        as kind: WritableKeyPath<AuthenticatedPrincipalTracker.ClosedConnectionCounts, Int>
    ) {
        guard denial == .revoked, let names = grant?.names else { return }
        if let revocation = node.revocations.revocationVersion(of: names) {
            node.visitors.recordClosedConnection(by: revocation, of: kind)
        }
    }

    /// Records that an agent has opened or closed a tunnel.
    func recordAgentConnectionChange(of tunnel: ServerTunnel, isOpen: Bool) {
        if tunnel.condition.isWithdrawn { return node.storedAgents.remove(TunnelStatusRow(tunnel, node: node.id)) }

        let bearer = tunnel.agent.bearer
        node.storedAgents.storeAgentRow(
            TunnelStatusRow(tunnel, node: node.id), isDevice: bearer?.isDevice == true, isOpen: isOpen,
            tokenExpiry: tunnel.expiry)

        if isOpen { for feature in node.hooks.tunnelGuards { feature.didOpenTunnel(of: tunnel.agent) } }
        if isOpen, let tenant = bearer?.tenant { node.tenants.tenantAgentDidConnect(tenant) }
        if isOpen { node.tenants.recordToken(of: tunnel.agent) }
    }

    /// A client can keep a connection open for days without sending its token again.
    func recordTokensOfOpenClients() {
        let now = WallTime.now
        func record(_ grant: TokenGrant?) {
            if let grant, now >= grant.warningStart { node.tokens.proxy.longLived.record(grant, now: now) }
        }

        for open in relays.values { record(open.client.grant) }
        proxy.forEachConnection { if $0.isServed { record($0.principal.grant) } }
    }
}
