// SPDX-License-Identifier: MIT
// Checks which host names a port accepts. With DNS rebinding, a web page can make a browser send requests to any
// address under a host name of the attacker; a port with configured domains rejects them. A plain value, usable on any
// thread.

/// The domains that a port accepts.
public struct ServedHosts: Sendable, Equatable {
    private let domains: [String]

    /// - Parameter domains: names, in any case. Each includes all its subdomains; a leading `*.` is ignored.
    public init(_ domains: [String]) {
        self.domains = domains.map { domain in
            let name = domain.lowercased()
            return name.hasPrefix("*.") ? String(name.dropFirst(2)) : name
        }
    }

    /// Whether a host name in lower case is one of the domains itself, and not a subdomain.
    public func isBareName(_ name: String) -> Bool { domains.contains(name) }

    /// Whether the port accepts this value of a Host field. Addresses and names without a dot are always accepted,
    /// because no other site can use them.
    public func contains(_ host: UnsafeRawBufferPointer) -> Bool {
        guard let value = HostValue(host) else { return false }
        guard value.endpoint != nil else { return true }
        let name = value.foldedName
        return domains.contains { name == $0 || name.hasSuffix(".\($0)") }
    }
}
