// SPDX-License-Identifier: MIT
// An element of `ports`: a public port of a TCP or UDP endpoint, and whether `access` allows any client to use it.
// Plain values.

/// A port of a server that leads to one TCP or UDP endpoint.
public struct PublicPort: Equatable, Sendable {
    /// Identifies the port's socket. A reload keeps the socket open if its key stays the same.
    public struct SocketKey: Hashable, Sendable {
        let addr: HostPort
        let `protocol`: ServiceProtocol
        /// UDP clients never disconnect, so changing the endpoint needs a new socket, which ends their sessions.
        let udpEndpoint: String
        /// Changing the limits needs a new socket too, because its clients were admitted under the old ones.
        let amplificationLimits: Bool
    }

    public var socketKey: SocketKey {
        SocketKey(
            addr: addr, protocol: `protocol`, udpEndpoint: `protocol` == .udp ? endpointID : "",
            amplificationLimits: amplificationLimits)
    }

    public var addr = HostPort(port: 0)
    public var `protocol` = ServiceProtocol.tcp
    public var endpointID = ""
    /// Only trusted proxies may connect, and they send the client's address in a PROXY protocol header.
    public var proxyProtocol = false
    /// Limits the replies to UDP clients, whose addresses may be spoofed.
    public var amplificationLimits = true

    public init() {}
}

extension ServerConfiguration {
    /// Why the access rules deny all clients of a public port; nil if they allow some.
    public func reasonPortIsUnusable(_ port: PublicPort, by rules: AccessRules? = nil) -> String? {
        let rules = rules ?? AccessRules(forClientsOf: self)
        if hasOpenPorts, rules.rule(for: port.endpointID)?.yieldsToOpenPorts == true { return nil }
        return anonymousAccessDenialReason(at: port.endpointID, by: rules)
    }

    /// Whether clients of public TCP and UDP ports are exempt from an access rule for `*` that requires a token.
    /// Clients of the proxy port still need the token.
    package var hasOpenPorts: Bool { !secretFile.isEmpty }

    /// Why the access rules deny clients that can neither log in nor send a token; nil if they allow some.
    /// - Parameter rules: the rules of `access`, if the caller has them already.
    public func anonymousAccessDenialReason(at endpoint: String, by rules: AccessRules? = nil) -> String? {
        let advice = "add a rule in access that allows everyone to use \(endpoint), optionally with an IP allowlist"
        guard !access.isEmpty else {
            return proxy.auth.isEnabled ? "clients cannot send the token that proxy.auth requires; \(advice)" : nil
        }
        guard let rule = (rules ?? AccessRules(access)).rule(for: endpoint) else {
            return "no rule in access matches this endpoint; \(advice)"
        }
        return rule.admitsEveryone ? nil : "clients cannot log in on a public port; \(advice)"
    }
}
