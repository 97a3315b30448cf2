// SPDX-License-Identifier: MIT
// The keys of `piko server`. ServerConfiguration defines their defaults; ProxyConfiguration has those of `proxy.*`. The
// table is created on demand.

import PikoCore

extension ServerConfiguration {
    public static var keys: [ConfigurationKey<Self>] {
        clusterKeys.under("cluster", \.cluster)
            + ProxyConfiguration.keys.under("proxy", \.proxy)
            + upstreamKeys.under("upstream", \.upstream)
            + adminKeys.under("admin", \.admin)
            + SharedKeys.engine.under("engine", \.engine)
            + SharedKeys.log.under("log", \.log)
            + metricsKeys.under("metrics", \.metrics)
            + notifyKeys.under("notify", \.notify)
            + [SharedKeys.streamWindow(\Self.streamWindow)]
            + AcmeConfiguration.keys.under("acme", \.acme)
            + loginKeys.under("login", \.login)
            + [domainKey, addressKey, secretFileKey, hostsKey, accessKey, serveKey, workloadsKey, portsKey]
            + [stateDirKey, SharedKeys.gracePeriod(\.gracePeriod), insecureKey]
    }

    private static var loginKeys: [ConfigurationKey<LoginConfiguration>] {
        LoginConfiguration.keys.protections()
            .shared({ [$0.issuer, $0.clientID, String($0.trustEmail)] }, secrets: { [$0.clientSecret] })
    }

    private static var insecureKey: ConfigurationKey<Self> {
        SharedKeys.insecure(
            \.insecure,
            """
            Listen on all interfaces, for any host name. Allow ports without authentication, issuers without TLS, \
            weak keys, a JWKS without an audience, tenants without endpoints, and changes that no node stores.
            """)
    }

    private static var domainKey: ConfigurationKey<Self> {
        ConfigurationKey(
            "domain", \.domain, .domain,
            """
            Public domain of the server. Endpoints are served at https://ENDPOINT.DOMAIN, and agents connect to \
            https://DOMAIN.
            """
        ).shared()
    }

    private static var addressKey: ConfigurationKey<Self> {
        let type: ValueType<ConfiguredURL?> = ValueType(
            "HOST", "an IP address or a host name, with an optional port, such as 203.0.113.7 or [2001:db8::7]:8443",
            read: { ConfiguredURL(address: $0).map(Optional.some) }, write: { $0?.authority ?? "" })
        return ConfigurationKey(
            "address", \ServerConfiguration.address, type.neverEmpty(),
            """
            Public IP address or host name of a server without a domain, with an optional port (default 443). Agents \
            and clients share that port. Tokens carry this address and the hash of the public key in proxy.tls.
            """
        ).shared { $0.proxy.auth.server.map { [$0.url.description, $0.pin.description] } ?? [] }
    }

    private static var secretFileKey: ConfigurationKey<Self> {
        ConfigurationKey(
            "secret_file", \ServerConfiguration.secretFile, .path,
            """
            File with random secrets, one per line: the first signs, all verify. With it, clients, agents and \
            operators need tokens, and gossip is encrypted. Use the same file on all nodes.
            """
        ).live().protection()
    }

    private static var stateDirKey: ConfigurationKey<Self> {
        .init(
            "state_dir", \.stateDir, .folder,
            "Directory for the persistent state of this node. Default: $STATE_DIRECTORY, which systemd sets.")
    }

    private static var hostsKey: ConfigurationKey<Self> {
        ConfigurationKey(
            "hosts", \ServerConfiguration.hosts, of: HostConfiguration.keys, empty: HostConfiguration(),
            """
            Custom domains, each mapped to one endpoint. You need not list them in proxy.domains. On these domains, \
            clients cannot select another endpoint with the x-piko-endpoint header.
            """
        ).live().protection().shared {
            [SharedText.set($0.hosts.map { SharedText.list([$0.host.lowercased(), $0.endpointID]) })]
        }
    }

    private static var accessKey: ConfigurationKey<Self> {
        ConfigurationKey(
            "access", \ServerConfiguration.access, of: AccessRule.keys, empty: AccessRule(),
            """
            Access rules for clients. The first match applies. If there are rules, endpoints that match none are \
            denied.
            """
        ).neverEmpty().live().protection().shared { $0.access.map(\.sharedText) }
    }

    private static var portsKey: ConfigurationKey<Self> {
        ConfigurationKey(
            "ports", \ServerConfiguration.ports, of: PublicPort.keys, empty: PublicPort(),
            "Public ports of TCP and UDP endpoints, for clients without piko forward."
        ).live()
    }

    private static var serveKey: ConfigurationKey<Self> {
        ConfigurationKey(
            "serve", \ServerConfiguration.serve, of: AccessRule.keys, empty: AccessRule(),
            """
            Rules that allow SSO users to run agents for given endpoints. Each has the keys 'endpoints', 'allow' and \
            'networks'. Default: none.
            """
        ).live().protection().shared { $0.serve.map(\.sharedText) }
    }

    private static var workloadsKey: ConfigurationKey<Self> {
        ConfigurationKey(
            "workloads", \ServerConfiguration.workloads, of: WorkloadConfiguration.keys, empty: WorkloadConfiguration(),
            "CI jobs and pods that authenticate with the OpenID Connect (OIDC) tokens of their platforms."
        ).live().protection().shared { [SharedText.set($0.workloads.map(\.sharedText))] }
    }

    private static var metricsKeys: [ConfigurationKey<MetricsConfiguration>] {
        [
            .init(
                "endpoints", \.endpoints, .integer(0...100_000),
                "Maximum number of endpoints with their own metrics. The others count as \"other\".")
        ]
    }

    private static var notifyKeys: [ConfigurationKey<NotifyConfiguration>] {
        [
            ConfigurationKey(
                "url", \.url, .webhook,
                "Webhook URL for alerts: Slack, Mattermost, Discord, or any receiver of a JSON POST."
            ).withoutFlag().live().shared({ [String($0.url.isEmpty)] }, secrets: { [$0.url.trimmed] })
        ]
    }

    private static var upstreamKeys: [ConfigurationKey<UpstreamConfiguration>] {
        let keys: [ConfigurationKey<UpstreamConfiguration>] = [
            .init(
                "bind_addr", \.bindAddr, .address(8001),
                "Address for agents. Without a host: all interfaces (trial: localhost)."),
            .init(
                "advertise_addr", \.advertiseAddr, .optional(.address(0)),
                """
                Address that agents send UDP traffic to. Set it behind NAT or a load balancer. Default: derived from \
                the bind address.
                """
            ),
        ]
        let origins = ConfigurationKey(
            "allowed_origins", \UpstreamConfiguration.allowedOrigins,
            .hosts("origins such as https://example.com"),
            "Origin headers that this port accepts, for agents that run in a browser. Default: none."
        ).unset(by: "[]").protection().shared { [SharedText.set($0.allowedOrigins)] }
        let tenants = ConfigurationKey(
            "tenants", \UpstreamConfiguration.tenants, of: tenant, empty: TenantConfiguration(),
            "Tenants, each with its endpoints and the keys that verify its tokens."
        ).neverEmpty().unset(by: "[]").protection().shared(
            { [SharedText.set($0.tenants.map(\.sharedText))] },
            secrets: { [SharedText.set($0.tenants.map { SharedText.list([$0.id] + $0.auth.secretParts) })] })
        let devices = ConfigurationKey(
            "allow_devices_without_id", \UpstreamConfiguration.allowDevicesWithoutID, .boolean,
            """
            Accept devices without persistent storage even if their agent does not set connect.device_id. They are \
            identified by hardware details, which an attacker may guess.
            """
        ).shared()
        return keys + [devices.live()]
            + limitsKeys.live().protections().under("limits", \.limits)
            + rebalanceKeys.live().under("rebalance", \.rebalance)
            + SharedKeys.auth.under("auth", \.auth)
            + SharedKeys.agentsTLS.protections().under("tls", \.tls)
            + [origins.live(), tenants.live()]
    }

    private static var limitsKeys: [ConfigurationKey<UpstreamLimits>] {
        [
            SharedKeys.limit(
                "sessions", \.sessions,
                "Maximum number of tunnels on this node. Further ones get a 503. 0 disables the limit."),
            SharedKeys.limit(
                "streams_per_session", \.streamsPerSession,
                "Maximum number of open requests and connections per tunnel. 0 disables the limit."),
        ]
    }

    private static var rebalanceKeys: [ConfigurationKey<RebalanceConfiguration>] {
        [
            .init(
                "threshold", \.threshold, .decimal(0...1_000_000),
                """
                Rebalance when a node's tunnel count exceeds the cluster average by this fraction: 0.2 is 20%. 0 \
                disables rebalancing.
                """),
            .init(
                "shed_rate", \.shedRate, .decimal(0...1),
                """
                Rebalancing speed. With 0.005 and an average of 1000 tunnels per node, a node moves 5 tunnels per \
                second.
                """),
            .init(
                "min_conns", \.minConns, .integer(0...SharedKeys.maxLimit),
                "A node with fewer tunnels than this does not rebalance."),
        ]
    }

    static var tenant: [ConfigurationKey<TenantConfiguration>] {
        [
            ConfigurationKey("id", \.id, .text, "Id of the tenant."),
            ConfigurationKey(
                "endpoints", \.endpoints, .texts.neverEmpty("names of endpoints, or [\"*\"] for all"),
                "Endpoints that agents of the tenant can serve, such as acme-*. * means all."
            ).unset(by: "[]"),
        ] + tenantLimits.protections().under("limits", \.limits) + SharedKeys.auth.under("auth", \.auth)
    }

    private static var tenantLimits: [ConfigurationKey<TenantLimits>] {
        [
            SharedKeys.limit(
                "tunnels", \.tunnels, "Maximum number of the tenant's tunnels on each node. 0 disables the limit."),
            SharedKeys.limit(
                "connections", \.connections,
                "Maximum open requests and connections in the tenant's tunnels, per node. 0 disables the limit."),
        ]
    }

    private static var adminKeys: [ConfigurationKey<AdminConfiguration>] {
        let keys: [ConfigurationKey<AdminConfiguration>] = [
            .init(
                "bind_addr", \.bindAddr, .address(8002),
                """
                Address for metrics, health and status. Without a host: all interfaces (trial: localhost). \
                With 'domain' and no cluster, the default is 127.0.0.1:8002.
                """),
            SharedKeys.advertise(\.advertiseAddr),
        ]
        let hosts = ConfigurationKey(
            "hosts", \AdminConfiguration.hosts, .domains("host names such as piko.example.com"),
            """
            Additional names that this port accepts in the Host header. It always accepts IP addresses, localhost, \
            names without a dot, *.svc and *.local.
            """
        ).unset(by: "[]").protection()
        let allow = ConfigurationKey(
            "allow", \AdminConfiguration.allow, .allowList.neverEmpty(),
            "SSO users who may operate the server: ann@example.com, *@example.com or group:NAME."
        ).protection().shared { [SharedText.set($0.allow)] }
        return keys + [hosts.live(), allow.live()]
            + SharedKeys.auth.under("auth", \.auth)
            + SharedKeys.serverTLS.protections().under("tls", \.tls)
    }

    private static var clusterKeys: [ConfigurationKey<ClusterConfiguration>] {
        let own: [ConfigurationKey<ClusterConfiguration>] = [
            .init("node_id", \.nodeID, .nodeID, "Unique id of this node. Default: random."),
            .init("node_id_prefix", \.nodeIDPrefix, .nodeID, "Prefix of a random node id."),
        ]
        let joining: [ConfigurationKey<ClusterConfiguration>] = [
            .init(
                "join", \.join, .texts,
                "Nodes of the cluster to join: addresses or DNS names. Default port: the gossip port."
            ),
            .init("join_timeout", \.joinTimeout, .positiveDuration, "Timeout for joining the cluster at startup."),
            .init(
                "abort_if_join_fails", \.abortIfJoinFails, .boolean,
                "Exit if no node of cluster.join responds within the timeout."),
        ]
        return own + joining + gossipKeys.under("gossip", \.gossip)
    }

    private static var gossipKeys: [ConfigurationKey<GossipConfiguration>] {
        [
            .init(
                "bind_addr", \.bindAddr, .optional(.address(8003)),
                "Address to listen on for gossip (TCP and UDP). Default: :8003, or 127.0.0.1:8003 without cluster.join."
            ),
            SharedKeys.advertise(\.advertiseAddr),
            .init("interval", \.interval, .positiveDuration, "Interval between gossip messages."),
            .init(
                "max_packet_size", \.maxPacketSize, .integer(256...65507), "Maximum size of a gossip packet in bytes."),
            ConfigurationKey(
                "keys", \.keys, .gossipSecrets,
                """
                Encryption keys for gossip: 32 bytes each, in hex or base64. The first encrypts, all decrypt. Default: \
                those of secret_file, or no encryption.
                """
            ).live().protection(),
            ConfigurationKey(
                "accept_unsealed", \.acceptUnsealed, .boolean,
                "Also accept unencrypted gossip. Set it only while you add secret_file or keys to a running cluster."
            ).live(),
        ]
    }
}
