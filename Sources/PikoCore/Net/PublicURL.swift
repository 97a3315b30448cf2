// SPDX-License-Identifier: MIT
// The URLs under which clients reach endpoints, as a pattern such as https://*.piko.example.com. The server's operator
// configures it, and agents show the URL of their endpoint. A plain value; it also reads the pattern of an untrusted
// server.

public struct PublicURL: Equatable, Sendable, CustomStringConvertible {
    /// The URL without "*.".
    private let domain: ConfiguredURL

    /// Returns nil unless the text is an http or https URL whose host begins with "*.".
    public init?(_ text: String) {
        let parts = text.split(separator: "://*.", maxSplits: 1, omittingEmptySubsequences: false)
        guard parts.count == 2, text.utf8.count <= 300, let domain = ConfiguredURL("\(parts[0])://\(parts[1])"),
            !domain.hostPort.isSocket
        else { return nil }
        self.domain = domain
    }

    /// The pattern of a port on this machine.
    public init(localPort port: UInt16, scheme: ConfiguredURL.Scheme) {
        domain = ConfiguredURL(scheme: scheme, host: "localhost", port: port)
    }

    public var description: String { url(of: "*") }

    /// Returns nil if the endpoint's name cannot be the first part of a host name. Clients then name it in a header.
    public subscript(endpoint: String) -> String? {
        let (endpoint, part) = (EndpointName.withoutRoute(endpoint), EndpointName.routePath(of: endpoint))
        let isLabel = endpoint.utf8.allSatisfy { ByteClass.isAlphanumeric($0) || "-_".utf8.contains($0) }
        guard isLabel, 1...63 ~= endpoint.utf8.count else { return nil }
        return url(of: endpoint) + (part.isEmpty ? "" : "/\(part)")
    }

    /// The host name of an endpoint. If its name cannot be the first part of one, the domain.
    public func host(of endpoint: String) -> String {
        self[endpoint] == nil ? host : "\(EndpointName.withoutRoute(endpoint)).\(host)"
    }

    /// `host(of:)` as a browser sends it in Host.
    func authority(of endpoint: String) -> String {
        var url: ConfiguredURL = domain
        url.host = host(of: endpoint).lowercased()
        return url.authority
    }

    /// The URL without "*.", where people log in.
    public var home: String { domain.description }

    /// The domain below which the endpoints are.
    public var host: String { domain.host }
    public var port: UInt16 { domain.port }

    /// Browsers keep the cookies of a login only if they come over TLS, or from this machine.
    package var takesLogins: Bool {
        let isLocal = ".\(domain.host.lowercased())".hasSuffix(".localhost")
        return domain.path.isEmpty && (domain.scheme == .https || isLocal)
    }

    private func url(of label: String) -> String {
        var url = domain
        url.host = "\(label).\(domain.host)"
        return url.description
    }
}
