// SPDX-License-Identifier: MIT
// The configuration and keys of `piko test cluster`. Plain values with the documented defaults.

import PikoCore

/// The configuration of `piko test cluster`.
public struct TestClusterConfiguration: Equatable, Sendable {
    public var nodes = 3
    /// How often nodes are stopped and started.
    public var churnInterval: Duration = .zero
    /// The ports that the load balancer listens on.
    public var proxy = HostPort(host: "127.0.0.1", port: 8000)
    public var upstream = HostPort(host: "127.0.0.1", port: 8001)
    public var admin = HostPort(host: "127.0.0.1", port: 8002)
    /// The engine configuration of each node.
    public var engine = EngineConfiguration()
    public var log = LogConfiguration()
    public var gracePeriod: Duration = .seconds(60)
    public var insecure = false

    public init() { engine.loops = 1 }

    /// The safety rule: the nodes require no tokens, so the load balancer must stay on loopback.
    public func checkSafety() throws(ConfigurationError) {
        let ports = [("upstream", upstream), ("proxy", proxy), ("admin", admin)]
        guard !insecure, let (name, _) = ports.first(where: { !HostClassifier.isLocalName($1.host) }) else {
            return
        }
        throw .unsafe("\(name).bind_addr", risk: "other machines would need no token", step: "Use a loopback address")
    }

    public static var keys: [ConfigurationKey<Self>] {
        let own: [ConfigurationKey<Self>] = [
            .init("nodes", \.nodes, .integer(1...100), "Number of nodes."),
            .init(
                "churn.interval", \.churnInterval, .duration,
                "Interval at which a new node replaces the oldest one. 0 disables it."),
        ]

        // Swift 6.0, which builds for ARM, cannot type-check this list as one expression.
        var keys: [ConfigurationKey<Self>] = own.live()
        keys += [balancer("proxy", \.proxy, for: "clients"), balancer("upstream", \.upstream, for: "agents")]
        keys.append(balancer("admin", \.admin, for: "metrics, health and status"))
        keys += SharedKeys.engine.under("engine", \.engine)
        keys += SharedKeys.log.under("log", \.log)
        keys.append(SharedKeys.gracePeriod(\.gracePeriod))
        keys.append(SharedKeys.insecure(\.insecure, "Allow addresses that other machines reach, and any host name."))
        return keys
    }

    private static func balancer(_ port: String, _ keyPath: WritableKeyPath<Self, HostPort>, for users: String)
        -> ConfigurationKey<Self>
    {
        .init(
            "\(port).bind_addr", keyPath, .address(nil),
            "Address for \(users). Connections are balanced round-robin over the nodes' \(port) ports.")
    }
}
