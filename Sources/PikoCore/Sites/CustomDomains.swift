// SPDX-License-Identifier: MIT
// The custom domains in `hosts`. The configuration alone decides their endpoints, whatever agents announce. A plain
// value, part of the `SiteTable`.

public struct CustomDomains: Sendable {
    /// Endpoints by host name, in lower case. In "*.example.com", the wildcard matches exactly one label.
    private let endpoints: [String: String]
    private let served: Set<String>
    /// Whether any custom domain has no configured certificate.
    let lackCertificates: Bool
    /// For all other host names, the first label selects an endpoint only below these domains.
    private let domains: ServedHosts

    /// Returns nil if there are no names.
    public init?(_ hosts: [HostConfiguration], domains: [String]) {
        guard !hosts.isEmpty else { return nil }
        endpoints = Dictionary(hosts.map { ($0.host.lowercased(), $0.endpointID) }) { first, _ in first }
        served = Set(hosts.map(\.endpointID))
        lackCertificates = hosts.contains { $0.tls.cert.isEmpty }
        self.domains = ServedHosts(domains)
    }

    /// The endpoint of a custom domain; nil if the host is not one.
    /// - Parameter host: in lower case, without a final dot.
    package func endpoint(of host: String) -> String? {
        if let endpoint = endpoints[host] { return endpoint }
        guard let dot = host.firstIndex(of: ".") else { return nil }
        return endpoints["*" + host[dot...]]
    }

    /// Whether any custom domain routes to this endpoint.
    func contains(endpoint: String) -> Bool { served.contains(endpoint) }

    /// Whether the first label of another host name can name an endpoint.
    func firstLabelMayNameEndpoint(in host: UnsafeRawBufferPointer) -> Bool { domains.contains(host) }
}
