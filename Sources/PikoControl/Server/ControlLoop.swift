// SPDX-License-Identifier: MIT
// The server's control loop: signals, the admin port and rebalancing. Loop-confined. It queries the worker loops and
// gossip but never accesses their state directly.

import PikoCore
import PikoEngine

/// The parts of a server node that live on the control loop.
final class ControlLoop: EndingControl {
    private let signals: ProcessSignals
    private let port: AdminPort
    private let rebalancer: Rebalancer
    private let partition: PartitionCheck
    private let problems: ProblemMonitor
    private let pages: AdminPages
    private let features = ActiveFeatures()
    let loop: EventLoop
    let node: ServerNode
    /// Gossip has a loop of its own, because health checks must not wait while it handles a large message. No value
    /// until its port is bound.
    let gossip: LoopBound<GossipShell>

    init(loop: EventLoop, node: ServerNode, mainThread: MainThread) throws(EngineError) {
        signals = try ProcessSignals(on: loop, mainThread: mainThread)
        self.loop = loop
        self.node = node
        let gossip = LoopBound<GossipShell>(on: try EventLoop(name: "gossip"))
        try gossip.loop.start()
        self.gossip = gossip
        let pages = AdminPages(node: node, gossip: gossip, loop: loop)
        self.pages = pages
        port = AdminPort(loop: loop, gate: TokenGate(node.tokens.admin, on: loop)) { pages.respond(to: $0, $1) }
        pages.port = port
        port.operators = pages.operators
        port.onRefusedOrder = { [audit = node.audit] in
            audit.refused($0.path.joined(separator: " "), $1.text, name: $1.name, from: $2)
        }
        rebalancer = Rebalancer(node, on: loop)
        partition = PartitionCheck(node, on: loop)
        problems = ProblemMonitor(node, gossip: gossip, refusedOperators: port.refused, on: loop)
        node.tokens.start(on: loop)
        port.hosts = Self.hosts(node.configuration.admin)
        port.trustedProxies = TrustedProxies(node.configuration.proxy.trustedProxies)
    }

    /// Call it before the worker loops start.
    func startFeatures() throws {
        let hooks = try features.start(on: NodeHost(node: node, agents: pages.agents, gossip: gossip, loop: loop))
        port.routes = hooks.routes
    }

    /// Serves the admin port at this address.
    func listen(at address: SocketAddress) throws(EngineError) { try port.listen(at: address, tls: node.tls.admin) }

    /// Host names that admin requests may use: the usual names within a machine, a network or a Kubernetes cluster, the
    /// advertised host, and those in the configuration.
    private static func hosts(_ admin: AdminConfiguration) -> AdminHosts {
        let own = admin.advertiseAddr.map { [$0.host] } ?? []
        return AdminHosts(
            names: ServedHosts(["localhost", "svc", "local"] + own + admin.hosts), coverMetrics: !admin.hosts.isEmpty)
    }

    /// Applies a new configuration to the parts on this loop.
    func configure(_ configuration: ServerConfiguration) {
        port.hosts = Self.hosts(configuration.admin)
        port.trustedProxies = TrustedProxies(configuration.proxy.trustedProxies)
        pages.operators.configure(configuration)
        rebalancer.configure(configuration.upstream.rebalance)
        features.reload(configuration)
        gossip.post {
            $0.use(configuration.cluster.gossip)
            $0.setChecksAccess(!configuration.access.isEmpty)
        }
    }

    var ownLoops: [EventLoop] { [gossip.loop] }

    /// Stops everything on the loop, and gossip.
    func end() {
        signals.end()
        features.stop()
        _ = gossip.sync { $0.end() }
        gossip.stop()
        node.tokens.end()
        pages.end()
        partition.stop()
        problems.end()
        port.end()
        node.certificates?.end()
        node.table.finish()
    }
}
