// SPDX-License-Identifier: MIT
// The defaults that `domain` or `address` implies for a public server. The configuration is read a second time on top
// of them, so that each can still be overridden. Plain values.

extension ServerConfiguration {
    /// Whether the proxy port speaks TLS.
    public var speaksTLS: Bool { proxy.tls.isEnabled || ordersCertificates }

    /// Whether the server must generate a secret for agent tokens, because any host could otherwise serve endpoints.
    public var lacksAgentSecret: Bool {
        !domain.isEmpty && !upstream.auth.isEnabled && upstream.tenants.isEmpty && upstream.tls.clientCAs.isEmpty
    }

    /// Whether the host of `address` would get a certificate from the CA, although tokens pin the key in `proxy.tls`.
    public var isAddressInDomain: Bool {
        guard let address, ordersCertificates else { return false }
        return proxy.domains.contains { ".\(address.host)".hasSuffix(".\($0.lowercased())") }
    }

    /// The defaults that follow from this configuration; nil without `domain` and `address`.
    public var domainDefaults: Self? {
        guard !domain.isEmpty || address != nil else { return nil }

        var defaults = Self()
        defaults.domain = domain
        if !domain.isEmpty { defaults.proxy.domains = [domain] }
        if !domain.isEmpty, speaksTLS {
            defaults.proxy.bindAddr = HostPort(port: 443)
            defaults.proxy.redirectAddr = HostPort(port: 80)
            // Nodes dial each other by IP address, which the certificate does not cover, so they verify the domain
            // instead.
            if address == nil { defaults.proxy.tls.client.serverName = domain }
        }
        if let address { defaults.proxy.bindAddr = HostPort(port: address.port) }

        // Agents have the HTTPS port, so the plain one would only take tokens in clear. Datagrams are encrypted.
        if takesAgentsAtProxyPort, speaksTLS, !upstream.tls.isEnabled, !insecure {
            defaults.upstream.bindAddr.host = "localhost"
            defaults.upstream.separateDatagramAddr = upstream.bindAddr
        }

        // A single node needs no remote admin port, and admin tokens must not cross a network unencrypted.
        let gossip = cluster.gossipAddress.host
        if cluster.join.isEmpty, HostClassifier.isLoopback(gossip) {
            defaults.admin.bindAddr.host = "127.0.0.1"
        }
        return defaults
    }

    /// Puts `address` and the pin of the proxy port's key into all new tokens. Nodes share that key, so they verify
    /// each other by it, unless they have a CA bundle.
    public mutating func setPinnedServer(_ server: PinnedServer) {
        proxy.auth.server = server
        upstream.auth.server = server
        admin.auth.server = server
        for index in upstream.tenants.indices { upstream.tenants[index].auth.server = server }
        if proxy.tls.client.rootCAs.isEmpty { proxy.tls.client.pin = server.pin }
    }

    /// Sets the public URL, which depends on the port. Call it after the whole configuration is loaded.
    public mutating func derivePublicURL() {
        guard !domain.isEmpty, proxy.publicURL == nil else { return }
        proxy.publicURL = PublicURL("https://*.\(domain)" + (speaksTLS ? ":\(proxy.bindAddr.port)" : ""))
    }
}
