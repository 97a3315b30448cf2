// SPDX-License-Identifier: MIT
// The only machine that piko trusts, and the check that credentials leave it encrypted. Pure; names are never resolved.

public struct LocalMachine {
    private let addresses: () -> [String]

    /// - Parameter addresses: those of the interfaces. Called only for an address that is not a loopback address.
    public init(addresses: @escaping () -> [String]) { self.addresses = addresses }

    /// Whether a connection to this host stays on the machine.
    public func contains(_ host: String) -> Bool {
        if HostClassifier.isLocalName(host) || HostClassifier.isWildcard(host) { return true }
        guard let address = NumericAddress(host) else { return false }
        return addresses().contains { NumericAddress($0) == address }
    }

    /// Its addresses now. A proxy on this machine is trusted to name its clients.
    public var proxies: TrustedProxies { TrustedProxies(["127.0.0.0/8", "::1"] + addresses()) }

    /// Whether other machines can read and change the requests to this URL.
    public func sendsInClear(to url: ConfiguredURL, via proxy: OutboundProxy?) -> Bool {
        url.scheme == .http && !(contains(url.host) && contains(proxy?.host ?? url.host))
    }

    /// Throws if a token for this URL would cross a network without TLS.
    public func checkTokenIsEncrypted(
        to url: ConfiguredURL, via proxy: OutboundProxy?, key: String, step: String = "Use an https:// URL",
        wayOut: String = "--insecure"
    ) throws(ConfigurationError) {
        guard sendsInClear(to: url, via: proxy) else { return }

        let route: String = contains(url.host) ? "\(url) through a proxy" : url.description
        throw .unsafe(key, risk: "the token would travel to \(route) unencrypted", step: step, wayOut: wayOut)
    }
}

extension ServerConnectionSettings {
    /// The safety rule of agents and forwards. Call it when the outbound proxy is known.
    /// - Parameter isLogin: the command gets a credential from the server, even if it has none yet.
    public func checkSafety(on machine: LocalMachine, isLogin: Bool = false) throws(ConfigurationError) {
        let hasCredential: Bool = !token.isEmpty || !tokenFile.isEmpty || !loginFile.isEmpty || !headers.lines.isEmpty
        guard !insecure, hasCredential || isLogin else { return }
        try machine.checkTokenIsEncrypted(to: url, via: proxyURL, key: isLogin ? "URL" : "connect.url")
    }
}
