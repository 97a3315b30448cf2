// SPDX-License-Identifier: MIT
// The addresses that a server listens on, and whether two of them collide. Pure; names are not resolved.

import PikoCore

/// An address that the server will bind, and the configuration key that sets it.
public struct ListeningAddress: Sendable {
    /// The configuration key, for errors.
    public let key: String
    public let address: HostPort
    public var isUDP = false

    /// Whether the two addresses overlap, so that binding both would fail on any machine.
    fileprivate func collides(with other: Self) -> Bool {
        guard isUDP == other.isUDP, address.port == other.address.port, address.port != 0 else { return false }
        return bindingCoversHost(other.address.host) || other.bindingCoversHost(address.host)
    }

    private func bindingCoversHost(_ host: String) -> Bool {
        switch address.host {
        case "", "::", host: true
        case "0.0.0.0": host == "localhost" || NumericAddress(host)?.isIPv4 == true
        case "localhost": host == "127.0.0.1"
        default: false
        }
    }
}

extension ServerConfiguration {
    /// The key that has set the proxy port.
    public var proxyPortKey: String {
        proxy.bindAddr == address.map { HostPort(port: $0.port) } ? "address" : "proxy.bind_addr"
    }

    /// All addresses that the server binds when it starts.
    public var listeningAddresses: [ListeningAddress] {
        var all = [
            ListeningAddress(key: "upstream.bind_addr", address: upstream.bindAddr),
            ListeningAddress(key: proxyPortKey, address: proxy.bindAddr),
            ListeningAddress(key: "admin.bind_addr", address: admin.bindAddr),
            ListeningAddress(key: "cluster.gossip.bind_addr", address: cluster.gossipAddress),
            ListeningAddress(key: "cluster.gossip.bind_addr", address: cluster.gossipAddress, isUDP: true),
        ]

        if let address = proxy.redirectAddr {
            all.append(ListeningAddress(key: "proxy.redirect_addr", address: address))
        }
        for (index, port) in ports.enumerated() {
            all.append(ListeningAddress(key: "ports[\(index)].addr", address: port.addr, isUDP: port.protocol == .udp))
        }

        return all
    }

    func checkForAddressCollisions() throws(ConfigurationError) {
        var byPort: [UInt16: [ListeningAddress]] = [:]
        for next in listeningAddresses {
            if let other = byPort[next.address.port]?.first(where: next.collides) {
                if let address, let taken = [next, other].first(where: { $0.key != "address" }),
                    next.key == "address" || other.key == "address"
                {
                    throw .expected("a port that \(taken.key) does not use", at: "address", got: address.authority)
                }
                throw .expected("an address that \(other.key) does not use", at: next.key, got: "\(next.address)")
            }
            byPort[next.address.port, default: []].append(next)
        }
    }
}
