// SPDX-License-Identifier: MIT
// The TLS identities of a server node: for its three ports, and for connections to other nodes. Any thread. Created
// once at startup; the identities reload their files themselves.

import PikoCore
import PikoEngine
import PikoRuntime

/// A port with TLS and the number of its failed handshakes.
final class TLSPort: Sendable {
    /// "proxy", "upstream" or "admin".
    let name: String
    private let identity: TLSIdentity
    private let failures: Counter
    private let log: Log

    init?(_ identity: TLSIdentity?, name: String, failures: Counter, log: Log) {
        guard let identity else { return nil }
        self.identity = identity
        self.name = name
        self.failures = failures
        self.log = log.named("tls")
    }

    /// Returns the current context; called for each new connection.
    var source: @Sendable () -> TLSContext { identity.source }

    /// Lets agents resume their sessions with all nodes that have one of these keys.
    func shareTickets(_ secrets: [GossipSecret]) { identity.shareTickets(secrets.map(\.bytes)) }

    /// The certificate in use; nil if the port has none of its own.
    var state: CertificateState? {
        let context = identity.context
        return context.expiry == nil ? nil : CertificateState(context, of: name, key: "\(name).tls.cert")
    }

    var pin: KeyPins? { identity.context.pin }

    /// Whether the port's own certificate is for this host.
    fileprivate func covers(_ host: String) -> Bool { identity.context.covers(host) }

    /// Selects the certificate of this accepted connection by the server name that its client wants. Counts and logs
    /// the failure if the handshake fails.
    func watch(_ connection: Connection, _ certificates: CertificateCache? = nil, outcomes: OutcomeRecorder? = nil) {
        let peer = connection.peerAddress
        connection.onHandshake = { [self] connection, event in
            switch event {
            case .wantsCertificate(let host): certificates?.presentCertificate(to: connection, host: host)
            case .failed(let error): didFail(peer, error, outcomes: outcomes)
            }
        }
        if connection.isSecure { certificates?.enableSNISelection(on: connection) }
    }

    private func didFail(_ peer: SocketAddress?, _ error: EngineError, outcomes: OutcomeRecorder?) {
        if error == .closed { return }  // nothing was sent: the health check of a load balancer
        failures.increment(name)
        outcomes?.recordTLSHandshakeFailure(error, from: peer, isOfClient: name == "proxy")
        log.peer(.info, "handshake failed") {
            $0.add("port", name)
            if let peer { $0.add("peer", peer.description) }
            $0.add("error", error.description)
        }
    }
}

/// All TLS identities of a node.
struct ServerTLS: Sendable {
    var proxy: TLSPort?
    /// The certificates of the proxy port by host name. Other names get the certificate of `proxy.tls`.
    let certificates = CertificateCache()
    var upstream: TLSPort?
    var admin: TLSPort?
    /// For the proxy ports of other nodes; nil if no TLS is configured for them.
    var nodes: TLSIdentity?
    /// The same for their admin ports.
    var admins: TLSIdentity?
    /// nil without gossip keys.
    var cluster: ClusterTLS?
    var refusals: Counter?
    /// The number of connections to other nodes' proxy ports that failed because of TLS.
    let unfitNodes = Counter(
        "piko_tls_node_failures_total",
        help: "Failed TLS connections to peers. With proxy.tls, this node then sends that peer no requests for 5 s.")
    private let failures = Counter(
        "piko_tls_handshake_failures_total", help: "TLS handshakes with clients or agents that failed.", by: ["port"],
        known: [["proxy"], ["upstream"], ["admin"]])

    init() {}

    /// A node assumes that all nodes have the same configuration: if its own port uses TLS, so do theirs.
    init(_ configuration: ServerConfiguration, _ store: TLSStore, log: Log) throws(ConfigurationError) {
        let (proxy, upstream, admin) = (configuration.proxy.tls, configuration.upstream.tls, configuration.admin.tls)
        self.proxy = TLSPort(
            try store.server(proxy, "proxy.tls", lacksOwn: configuration.ordersCertificates), name: "proxy",
            failures: failures, log: log)
        let secrets = configuration.cluster.gossip.keys
        self.upstream = TLSPort(
            try store.server(upstream, "upstream.tls", sharesTickets: !secrets.isEmpty), name: "upstream",
            failures: failures, log: log)
        self.upstream?.shareTickets(secrets)
        if !secrets.isEmpty { cluster = ClusterTLS(failures: failures, log: log) }
        self.admin = TLSPort(
            try store.server(admin, "admin.tls"), name: "admin", failures: failures, log: log)
        if proxy.reachesOthers || configuration.ordersCertificates {
            nodes = try store.client(proxy.client, "proxy.tls.client")
        }
        if admin.reachesOthers { admins = try store.client(admin.client, "admin.tls.client") }
        try store.lend(configuration.hosts, on: certificates)
        // Clients of `address` send no server name for an IP address, and need the pinned key.
        if configuration.ordersCertificates, !proxy.isEnabled {
            certificates.defaultName = configuration.domain.lowercased()
        }
        if configuration.isAddressInDomain { certificates.pinnedName = configuration.address?.host }
        refusals = store.refusals
    }

    /// Whether the proxy port has a certificate for this host.
    func hasCertificate(for host: String) -> Bool {
        certificates.context(for: host) != nil || proxy?.covers(host) == true
    }

    /// Logs the names in `hosts` whose clients get a certificate for other names.
    func warnOfUncoveredHosts(_ configuration: ServerConfiguration, log: Log) {
        guard let proxy else { return }
        let uncovered = configuration.hosts.filter { host in
            if configuration.ordersCertificates, host.tls.cert.isEmpty { return false }
            return !(certificates.context(for: host.host)?.covers(host.host) ?? proxy.covers(host.host))
        }
        guard !uncovered.isEmpty else { return }
        log.named("tls").warn("no certificate covers the name") {
            $0.add("key", "hosts")
            $0.add("hosts", ServerConfiguration.abbreviatedList(of: uncovered.map(\.host)))
            $0.add("hint", "set tls.cert and tls.key to a certificate for the name, unless it uses TLS passthrough")
        }
    }

    fileprivate var counters: [Counter] { [failures, unfitNodes, refusals].compactMap { $0 } }
    fileprivate var ports: [TLSPort] { [proxy, upstream, admin].compactMap { $0 } }
}

extension ServerTLSConfiguration {
    /// Whether connections to other nodes use TLS: if the port does, or if client settings are configured.
    fileprivate var reachesOthers: Bool { isEnabled || client != ClientTLSConfiguration() }
}

extension PrometheusText {
    /// Adds nothing if the node does not use TLS. The original has no such metrics.
    /// - Parameter certificates: all that the node shows.
    mutating func add(_ tls: ServerTLS, _ certificates: [CertificateState]) {
        guard !tls.ports.isEmpty || tls.nodes != nil || tls.admins != nil || tls.cluster != nil else { return }
        add(tls.counters)
        begin(
            "piko_tls_certificate_not_after_timestamp_seconds", .gauge,
            "Earliest expiry among the port's certificates, as a Unix time in seconds.")
        for port in tls.ports {
            // Those of host names are on the port for clients.
            let ends = certificates.filter { $0.port == port.name }.compactMap(\.end)
            if let first = ends.min() { sample([("port", port.name)], first.wholeUnixSeconds) }
        }
    }
}
