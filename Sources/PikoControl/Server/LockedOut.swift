// SPDX-License-Identifier: MIT
// Ends what somebody has open who may no longer have it, and remembers when agents were here. Loop-confined.

import PikoClient
import PikoCore
import PikoEngine
import PikoRuntime

extension ServerLoop {
    /// Ends what its owner may no longer have: somebody was locked out or has logged out, or a rule has changed. What
    /// begins from now on is refused anyway.
    func endRefused() {
        // Agents that came before the port asked for tokens stay connected.
        for tunnel in Array(tunnels.values) where tunnel.agent.grant != nil {
            let agent = Asker(tunnel.agent.grant, from: tunnel.agent.client.verified, isConnected: true)
            if let objection = access.objection(to: agent, .serve(tunnel.endpoint, tenant: tunnel.permit.tenant)) {
                end(tunnel, objection)
            }
        }
        for connection in Array(sharedConnections.values) where connection.agent.grant != nil {
            let agent = Asker(connection.agent.grant, isConnected: true)
            let objection = access.objection(to: agent, .serve(nil, tenant: connection.tenant))
            // Its tunnels may have newer tokens than the one that opened it.
            if objection != nil, objection != .expired { connection.abort() }
        }
        for open in Array(relays.values) {
            if let objection = access.objection(to: open.client, .use(open.endpoint, isUDP: open.isUDP)) {
                if !open.isForwarded { noteEnd(objection, of: open.client.grant, \.clients) }
                open.relay.abort()
            }
        }
        for tunnel in tunnels.values { tunnel.channel?.endRefused() }
        proxy.forEachConnection { client in
            guard client.isServed else { return }
            let again = client.resolution.again(by: access.permissions.access)
            let rule = client.upstream.isRaw ? again.ruleForAnyService : again.rule
            guard let objection = access.objection(to: client.asker, using: again.scope, by: rule) else { return }
            // The node that the client has connected to counts it.
            if !client.isForwarded { noteEnd(objection, of: client.request.checked?.grant, \.clients) }
            client.cut()
        }
    }

    private func end(_ tunnel: ServerTunnel, _ objection: Objection) {
        guard objection == .lockedOut || objection == .loggedOut else {
            upstreamLog.peer(.info, "upstream no longer permitted") { $0.add("endpoint_id", tunnel.endpoint) }
            return tunnel.end()
        }
        node.audit.log.info("disconnected") { tunnel.agent.add(to: &$0, tunnel.endpoint) }
        noteEnd(objection, of: tunnel.agent.grant, \.agents)
        if let listener = tunnel.resumes, tunnel.resumables.count > 0 { node.agents.noteGone(listener) }
        node.agents.noteRevoked(tunnel.endpoint, timeout: upstreams.queueTimeout)
        tunnel.abort()
    }

    private func noteEnd(
        _ objection: Objection, of grant: TokenGrant?, _ kind: WritableKeyPath<Visitors.Ended, Int>
    ) {
        guard objection == .lockedOut, let names = grant?.names else { return }
        if let lockOut = node.revocations.lockOut(of: names) { node.visitors.noteEnd(by: lockOut, of: kind) }
    }

    /// Notes that an agent has opened or closed a tunnel.
    func remember(_ tunnel: ServerTunnel, isOpen: Bool) {
        let bearer = tunnel.agent.bearer
        node.agents.note(
            AgentRow(tunnel, node: node.id), isDevice: bearer?.isDevice == true, isOpen: isOpen, end: tunnel.expiry)
        if isOpen { for feature in node.tunnelGuards { feature.didOpenTunnel(of: tunnel.agent) } }
        if isOpen, let tenant = bearer?.tenant { node.tenants.didConnect(tenant) }
    }
}
