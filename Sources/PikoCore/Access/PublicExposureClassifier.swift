// SPDX-License-Identifier: MIT
// Which TCP and UDP endpoints are public: any host can connect to them, without a token. It decides nothing about
// access; the lists of endpoints show it. Pure.

public struct PublicExposureClassifier: Sendable {
    private struct EndpointPortKey: Hashable {
        let endpoint: String
        let service: ServiceProtocol
    }

    /// Whether clients of public ports pass a rule for `*` without a token.
    public let hasOpenPorts: Bool
    private let rules: AccessRules
    /// Whether other hosts reach the proxy port without a client certificate.
    private let isReachable: Bool
    private let needsCertificate: Bool
    private let ports: Set<EndpointPortKey>

    public init(_ server: ServerConfiguration, rules: AccessRules? = nil) {
        // Behind an ingress, a server on loopback is as public as the ingress.
        let hasIngress = server.ingressKey != nil
        let isRemote = { (address: HostPort) -> Bool in hasIngress || !HostClassifier.isLoopback(address.host) }

        self.rules = rules ?? AccessRules(forClientsOf: server)
        hasOpenPorts = server.hasOpenPorts
        needsCertificate = !server.proxy.tls.clientCAs.isEmpty
        isReachable = isRemote(server.proxy.bindAddr) && !needsCertificate
        ports = Set(
            server.ports.filter { isRemote($0.addr) }.map {
                EndpointPortKey(endpoint: $0.endpointID, service: $0.protocol)
            })
    }

    /// A network listener is never public: it refuses anonymous clients.
    public func isPublic(_ endpoint: String, service: ServiceProtocol) -> Bool {
        guard service == .tcp || service == .udp else { return false }
        let hasPort = ports.contains(EndpointPortKey(endpoint: endpoint, service: service))
        guard hasPort || isReachable,
            let rule = EndpointRules(for: endpoint, by: rules).matchForNonHTTPClient(isUDP: service == .udp).rule
        else { return false }
        return rule.admitsEveryNetwork && (rule.admitsEveryone || hasPort && hasOpenPorts && rule.yieldsToOpenPorts)
    }

    /// Whether an endpoint whose agents advertise these services is public. An agent's own `allow` list can keep the
    /// endpoint private.
    public func isPublic(_ endpoint: String, offers: [ServiceAdvertisement]) -> Bool {
        // An offline endpoint advertises no services, so take its protocol from its entry in `ports`.
        guard !offers.isEmpty else {
            return [ServiceProtocol.tcp, .udp].contains {
                ports.contains(EndpointPortKey(endpoint: endpoint, service: $0)) && isPublic(endpoint, service: $0)
            }
        }
        return offers.contains {
            $0.admitsClient(withHashes: ServiceAdvertisement.allowEntryHashes(admitting: nil))
                && isPublic(endpoint, service: $0.service)
        }
    }

    /// Summarizes which clients may use an endpoint of any protocol, assuming that they can reach the server.
    /// - Parameter offers: empty for HTTP, and for an offline endpoint.
    public func accessSummary(to endpoint: String, offers: [ServiceAdvertisement]) -> EndpointAccessSummary {
        let own = EndpointRules(for: endpoint, by: rules)
        let isUDP = offers.allSatisfy { $0.service == .udp }
        let deciding = offers.isEmpty ? own.rule : own.matchForNonHTTPClient(isUDP: isUDP).rule
        var access = EndpointAccessSummary(of: endpoint, by: rules, deciding: deciding)

        // With TLS passthrough, the server sees no client certificate.
        let isPassthrough = access.level == .open && offers.contains { $0.service == .tls }
        if needsCertificate, !isPassthrough { access.limits.append(.clientCertificate) }
        if !offers.isEmpty, offers.allSatisfy(\.hasAllowList) { access.limits.append(.agent) }
        if !access.limits.isEmpty { access.level = .restricted }
        if access.level == .open, !offers.isEmpty, offers.allSatisfy({ $0.service == .network }) {
            access.level = .token
        }

        // A public port needs neither a token nor a certificate.
        if isPublic(endpoint, offers: offers) { access.level = .open }
        if access.level == .open { access.limits = [] }
        if access.level == .open || needsCertificate || !offers.isEmpty { access.publicPaths = [] }
        return access
    }
}
