// SPDX-License-Identifier: MIT
// Finds the proxy for a server in the environment: HTTP_PROXY, HTTPS_PROXY, ALL_PROXY and NO_PROXY, in upper or lower
// case, with the rules of Go programs. Pure; the caller passes the variables in.

/// The proxies that the environment configures.
public struct ProxyEnvironment {
    private let variables: (String) -> String?

    /// - Parameter variables: returns the value of a variable.
    public init(_ variables: @escaping (String) -> String?) { self.variables = variables }

    /// Returns the proxy for a server, or nil if there is none. This machine (localhost, loopback addresses) is always
    /// reached directly.
    /// - Throws: if the variable does not contain a valid proxy.
    public func proxy(for url: ConfiguredURL) throws(ConfigurationError) -> OutboundProxy? {
        let specific = variable(url.scheme == .https ? "HTTPS_PROXY" : "HTTP_PROXY")
        guard let (name, value) = specific ?? variable("ALL_PROXY"), !HostClassifier.isLocalName(url.host) else {
            return nil
        }
        if let (_, list) = variable("NO_PROXY"), ProxyExemptions(list).cover(host: url.host, port: url.port) {
            return nil
        }
        guard let proxy = OutboundProxy(value) else {
            throw ConfigurationError("\(name): expected \(OutboundProxy.expected)")
        }
        return proxy
    }

    /// Returns the first non-empty variable: upper case, then lower case.
    private func variable(_ name: String) -> (name: String, value: String)? {
        for name in [name, name.lowercased()] {
            if let value = variables(name), !value.isEmpty { return (name, value) }
        }
        return nil
    }
}

extension ServerConnectionSettings {
    /// Sets the proxy from the environment if `connect.proxy_url` is not configured.
    public mutating func takeProxy(from environment: ProxyEnvironment) throws(ConfigurationError) {
        if proxyURL == nil { proxyURL = try environment.proxy(for: url) }
    }
}

extension BenchConfiguration {
    /// Sets the proxies for both ports of the server from the environment.
    public mutating func takeProxies(from environment: ProxyEnvironment) throws(ConfigurationError) {
        connect.proxyRoute = try environment.proxy(for: connect.proxyURL)
        connect.upstreamRoute = try environment.proxy(for: connect.upstreamURL)
    }
}

/// The list in NO_PROXY. Its elements are "*", names including their subdomains, names with a leading dot or "*." for
/// the subdomains only, addresses, and blocks of addresses. Names and addresses may have a port.
struct ProxyExemptions {
    private enum Rule {
        case all
        case block(AddressBlock)
        case address(NumericAddress, port: UInt16?)
        /// In lower case, without the leading dot.
        case name(String, port: UInt16?, isItself: Bool)
    }

    private let rules: [Rule]

    init(_ list: String) {
        rules = list.split { $0 == "," || $0 == " " }.compactMap { Self.rule(String($0).lowercased()) }
    }

    /// - Parameter host: a name or a numeric address without brackets.
    func cover(host: String, port: UInt16) -> Bool {
        var host = host.lowercased()
        if host.hasSuffix(".") { host.removeLast() }
        let address = NumericAddress(ignoringZone: host)
        return rules.contains { rule in
            switch rule {
            case .all: true
            case .block(let block): address.map { block.contains($0) } ?? false
            case .address(let other, let only): address == other && only ?? port == port
            case .name(let name, let only, let isItself):
                address == nil && only ?? port == port && (isItself && host == name || host.hasSuffix(".\(name)"))
            }
        }
    }

    private static func rule(_ text: String) -> Rule? {
        if text == "*" { return .all }
        if let block = AddressBlock(text) { return .block(block) }
        let bare = text.hasPrefix("[") && text.hasSuffix("]") ? String(text.dropFirst().dropLast()) : text
        if let address = NumericAddress(bare) { return .address(address, port: nil) }
        let hostPort = HostPort(text.hasPrefix("*") ? String(text.dropFirst()) : text)
        if let hostPort, let address = NumericAddress(hostPort.host) { return .address(address, port: hostPort.port) }
        var name = hostPort?.host ?? (text.hasPrefix("*.") ? String(text.dropFirst()) : text)
        let isItself = !name.hasPrefix(".")
        if !isItself { name.removeFirst() }
        if name.hasSuffix(".") { name.removeLast() }
        return name.isEmpty ? nil : .name(name, port: hostPort?.port, isItself: isItself)
    }
}
