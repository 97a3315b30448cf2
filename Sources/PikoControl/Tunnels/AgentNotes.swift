// SPDX-License-Identifier: MIT
// What the answer to a dial tells an agent: where clients reach its endpoint, and who else serves it. Any thread.

import PikoCore
import PikoEngine

extension ServerNode {
    /// The fields of the answer that tell an agent where clients reach its endpoint, and who else serves it.
    func notes(for agent: AgentIdentity, _ endpoint: String) -> String {
        var lines = "x-piko-health: 3\r\n"
        let hosts = configuration.customDomains(of: endpoint)
        if !hosts.isEmpty { lines += "x-piko-hosts: \(hosts.joined(separator: ","))\r\n" }
        if let url = configuration.proxy.publicURL {
            lines += "x-piko-public-url: \(url)\r\n"
        } else if let peer = agent.address, let url = localURL(for: peer) {
            // The agent knows its own address. If it is another one, there is a proxy in between, and the URL is wrong.
            lines += "x-piko-public-url: \(url)\r\nx-piko-seen-as: \(peer)\r\n"
        }
        let ports = configuration.publicAddresses(of: endpoint, forUDP: agent.isUDP)
        if !ports.isEmpty { lines += "x-piko-ports: \(ports.joined(separator: ","))\r\n" }
        if let reason = certificates?.obstacle(for: endpoint) {
            lines += "x-piko-no-certificate: \(reason.rawValue)\r\n"
        }
        if let other = agents.other(than: agent, endpoint, on: self) {
            lines += "x-piko-shared: \(other.address ?? "?")\r\n"
        }
        return lines
    }

    /// The URL for clients on this machine, if the agent is there too.
    private func localURL(for peer: SocketAddress) -> PublicURL? {
        let proxy = configuration.proxy
        guard HostKind.isLocalhost(peer.host), proxy.domains.isEmpty, proxy.bindAddr.port > 0,
            HostKind.coversLocalhost(proxy.bindAddr.host)
        else { return nil }
        return PublicURL(localPort: proxy.bindAddr.port, scheme: proxy.tls.cert.isEmpty ? .http : .https)
    }
}

extension ServerConfiguration {
    /// The first host names in `hosts` that lead to an endpoint.
    fileprivate func customDomains(of endpoint: String) -> [String] {
        let names = [endpoint, EndpointName.whole(endpoint)]
        return hosts.filter { names.contains($0.endpointID) && !$0.host.hasPrefix("*") }.prefix(3).map(\.host)
    }

    /// The addresses that lead clients to an endpoint. Without a host if it is the server's and has no known name.
    fileprivate func publicAddresses(of endpoint: String, forUDP: Bool) -> [String] {
        let own = ports.filter { $0.endpointID == endpoint && ($0.protocol == .udp) == forUDP }
        return own.filter { objection(to: $0) == nil }.map { port in
            let isEverywhere = HostKind.isWildcard(port.addr.host)
            let host = isEverywhere ? proxy.publicURL?.host(of: endpoint) ?? "" : port.addr.host
            return HostPort(host: host, port: port.addr.port).description
        }
    }
}
