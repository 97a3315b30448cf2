// SPDX-License-Identifier: MIT
// Which ports of a server authenticate their callers, and whether the server is only a trial. Pure.

extension ServerConfiguration {
    /// An access rule for `everyone` counts, because it makes an endpoint public on purpose.
    public var authenticatesClients: Bool { proxy.auth.isEnabled || !access.isEmpty || !proxy.tls.clientCAs.isEmpty }

    public var authenticatesAgents: Bool {
        upstream.auth.isEnabled || !upstream.tenants.isEmpty || !upstream.tls.clientCAs.isEmpty || lacksAgentSecret
    }

    public var authenticatesOperators: Bool { admin.isProtected || !admin.tls.clientCAs.isEmpty }

    /// Whether only the proxy port's address keeps strangers out. Web pages can reach loopback through a browser.
    public var isProxyPortLocalOnly: Bool { !insecure && !authenticatesClients }

    /// Without authentication, the upstream port refuses a request that shows an ingress.
    public func ingressRefusal(for head: RequestHead, on machine: LocalMachine) -> HandshakeRefusal? {
        if insecure || authenticatesAgents { return nil }
        if head.host.map(ServedHosts(["localhost"] + proxy.domains).contains) == false {
            return HandshakeRefusal(status: 421, text: ProxyError.unknownHost.text)
        }
        let isProxied: Bool = head.fields.value(of: .xForwardedFor) != nil
        return isProxied && machine.proxies.forwardsOtherHost(head.fields) ? .otherMachine : nil
    }

    /// The key that shows that an ingress passes requests of other machines on, even to a loopback port.
    public var ingressKey: String? {
        if !domain.isEmpty { return "domain" }
        if !proxy.trustedProxies.isEmpty { return "proxy.trusted_proxies" }
        return proxy.publicURL.flatMap { HostClassifier.isLocalName($0.host) ? nil : "proxy.public_url" }
    }

    /// Whether no setting is meant for other machines. Any other server keeps the addresses of all interfaces, so that
    /// it is refused if a port is open. On loopback it would be ready, and serve none of its users.
    var isTrial: Bool {
        let authenticates: Bool =
            !secretFile.isEmpty || authenticatesClients || authenticatesAgents || authenticatesOperators
        let hasTLS: Bool = proxy.tls.isEnabled || upstream.tls.isEnabled || admin.tls.isEnabled
        let hasPeers: Bool = !cluster.join.isEmpty || !HostClassifier.isLocalName(cluster.gossipAddress.host)
        let names: [String] = hosts.map(\.host) + ports.map(\.addr.host)
        let isPublic: Bool = ingressKey != nil || !names.allSatisfy(HostClassifier.isLocalName)
        return !insecure && !authenticates && !hasTLS && !hasPeers && !isPublic
    }

    /// The defaults that keep a trial on loopback; nil for any other server.
    public var trialDefaults: Self? {
        guard isTrial else { return nil }

        var defaults: Self = Self()
        defaults.proxy.bindAddr.host = "localhost"
        defaults.upstream.bindAddr.host = "localhost"
        defaults.admin.bindAddr.host = "localhost"
        return defaults
    }
}
