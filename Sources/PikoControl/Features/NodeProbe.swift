// SPDX-License-Identifier: MIT
// What a feature can observe of a node, for the list of problems and the dashboard. It changes nothing that routing or
// access control reads. Control loop only; completions run there, in a later turn.

import PikoCluster
import PikoCore
import PikoEngine
import PikoProxy
import PikoRuntime
import PikoTokens

package final class NodeProbe {
    private let node: ServerNode
    private let gossip: LoopBound<GossipShell>
    private let loop: EventLoop
    /// What the admin port has refused, by status.
    private let adminRefusals: Counter?
    private var limits = ReachedLimits()
    private var keySets = MissingKeys()

    init(_ node: ServerNode, gossip: LoopBound<GossipShell>, adminRefusals: Counter?, on loop: EventLoop) {
        (self.node, self.gossip, self.adminRefusals, self.loop) = (node, gossip, adminRefusals, loop)
    }

    package var id: String { node.id }
    package var certificateStates: [CertificateState] { node.certificateStates }
    package var tunnelCount: Int { node.registry.tunnelCount }
    package var clientCount: Int { node.places.count }
    package var hasPathRoutes: Bool { node.sites.hasParts }
    /// The fingerprints of the keys for agents, and the time since they have changed.
    package var signingKeys: (fingerprints: KeyFingerprints, age: TimeAmount) {
        (node.tokens.signing.fingerprints, node.tokens.signing.age)
    }
    /// Changes with each revocation; nil if the admin port accepts none.
    package var revocationVersion: UInt64? { node.tokens.admin.takesOrders ? node.revocations.version : nil }

    /// Adds a report for each limit and key set whose failures have grown since the last call.
    package func updateReports() {
        limits.poll(node, operators: adminRefusals?["503"] ?? 0)
        keySets.poll(node)
    }

    // MARK: Peers

    package var cluster: Cluster { node.cluster }
    package var otherNodes: [ClusterNode] { node.otherNodes }
    package var openNodes: [String] { node.openNodes }
    /// For connections to the ports of peers; nil without TLS.
    package var peerTLS: (proxy: TLSIdentity?, admin: TLSIdentity?) { (node.tls.nodes, node.tls.admins) }

    /// The peers that answer gossip over TCP only. `completion` runs on the loop of gossip.
    package func peersWithoutUDP(_ completion: @escaping @Sendable ([String]) -> Void) {
        gossip.post { completion($0.nodesWithoutPackets) }
    }

    /// Gossips this node's facts. Peers get them as `ClusterChange.facts`.
    package func publishFacts(_ parts: [String]) { gossip.post { $0.tell(parts) } }

    // MARK: Endpoints and agents

    package var owners: [String: ShareOwner] { node.agents.owners.all }
    /// When endpoints lost their last agent.
    package var lostEndpoints: [String: WallTime] { node.agents.lost }

    package func wasServed(_ endpoint: String) -> Bool { node.agents.wasServed(endpoint) }
    package func isOffboarded(_ names: [BearerName]) -> Bool { node.revocations.isOffboarded(names) }
    package func onlyAgent(of endpoint: String) -> AgentLabel? {
        node.agents.onlyAgent(of: endpoint).map { AgentLabel($0) }
    }

    /// What happened to requests since the last call.
    package func takeOutcomes(_ completion: @escaping ([(endpoint: String, outcomes: RequestOutcomes)]) -> Void) {
        ask({ $0.metrics.endpoints?.takeOutcomes() ?? [] }, { completion(Array($0.joined())) })
    }

    /// The counters of each endpoint, by loop. `transform` runs on the worker loops.
    package func endpointCounters<Part: Sendable>(
        _ transform: @escaping @Sendable (EndpointSnapshot) -> Part, completion: @escaping ([[String: Part]]) -> Void
    ) {
        ask({ ($0.metrics.endpoints?.parts ?? [:]).mapValues(transform) }, completion)
    }

    /// What the tunnels of these endpoints carry, by loop.
    package func load(of endpoints: [String], _ completion: @escaping ([[String: EndpointLoad]]) -> Void) {
        let load: @Sendable (ServerLoop) -> [String: EndpointLoad] = { server in
            Dictionary(endpoints.map { ($0, EndpointLoad(server.tunnels(of: $0))) }) { first, _ in first }
        }
        ask(load, completion)
    }

    /// Visits the token of each tunnel. `select` runs on the worker loops.
    package func tunnelTokens<Part: Sendable>(
        _ select: @escaping @Sendable (_ expiry: WallTime, TokenBearer) -> Part?, completion: @escaping ([Part]) -> Void
    ) {
        let parts: @Sendable (ServerLoop) -> [Part] = { server in
            server.tunnels.values.compactMap { tunnel in tunnel.agent.bearer.flatMap { select(tunnel.expiry, $0) } }
        }
        ask(parts) { completion(Array($0.joined())) }
    }

    private func ask<Part: Sendable>(
        _ query: @escaping @Sendable (ServerLoop) -> Part, _ completion: @escaping ([Part]) -> Void
    ) {
        LoopQuery.start(from: node.loops, to: loop, ask: query, completion: completion)
    }
}
