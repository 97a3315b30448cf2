// SPDX-License-Identifier: MIT
// The configuration and keys of `piko test cluster`. Plain values with the documented defaults.

import PikoCore

/// The configuration of `piko test cluster`.
public struct TestClusterConfiguration: Equatable, Sendable {
    public var nodes = 3
    public var churn = ChurnConfiguration()
    /// The ports that the load balancer listens on.
    public var proxy = BalancerConfiguration(port: 8000)
    public var upstream = BalancerConfiguration(port: 8001)
    public var admin = BalancerConfiguration(port: 8002)
    /// The engine configuration of each node.
    public var engine = EngineConfiguration()
    public var log = LogConfiguration()
    public var gracePeriod: Duration = .seconds(60)
    public var insecure = false

    public init() { engine.loops = 1 }

    /// The safety rule: the nodes require no tokens, so the load balancer must stay on loopback.
    public func checkSafety() throws(ConfigurationError) {
        let ports = [("upstream", upstream), ("proxy", proxy), ("admin", admin)]
        guard !insecure, let (name, _) = ports.first(where: { !HostClassifier.isLocalName($1.bindAddr.host) }) else {
            return
        }
        throw .unsafe("\(name).bind_addr", risk: "other machines would need no token", step: "Use a loopback address")
    }

    public static var keys: [ConfigurationKey<Self>] {
        let own: [ConfigurationKey<Self>] = [.init("nodes", \.nodes, .integer(1...100), "Number of nodes.")]
        return own.live()
            + churnKeys.live().under("churn", \.churn)
            + balancer("clients", "the nodes' proxy ports").under("proxy", \.proxy)
            + balancer("agents", "the nodes' upstream ports").under("upstream", \.upstream)
            + balancer("metrics, health and status", "the nodes' admin ports").under("admin", \.admin)
            + SharedKeys.engine.under("engine", \.engine)
            + SharedKeys.log.under("log", \.log)
            + [SharedKeys.gracePeriod(\.gracePeriod)]
            + [SharedKeys.insecure(\Self.insecure, "Allow addresses that other machines reach, and any host name.")]
    }

    private static var churnKeys: [ConfigurationKey<ChurnConfiguration>] {
        [
            .init(
                "interval", \.interval, .duration,
                "Interval at which a new node replaces the oldest one. 0 disables it.")
        ]
    }

    private static func balancer(_ who: String, _ port: String) -> [ConfigurationKey<BalancerConfiguration>] {
        [
            .init(
                "bind_addr", \.bindAddr, .address(nil),
                "Address for \(who). Connections are balanced round-robin over \(port).")
        ]
    }
}

/// How often nodes are stopped and started.
public struct ChurnConfiguration: Equatable, Sendable {
    public var interval: Duration = .zero
}

/// One port of the load balancer.
public struct BalancerConfiguration: Equatable, Sendable {
    public var bindAddr: HostPort

    init(port: UInt16) { bindAddr = HostPort(host: "127.0.0.1", port: port) }
}
