// SPDX-License-Identifier: MIT
// An element of `hosts`: a host name for an endpoint, and its certificate. The configured values and their keys;
// HostNames finds the endpoint of a name. Plain values.

/// A host name beside those below `proxy.domains`.
public struct HostConfiguration: Equatable, Sendable {
    /// The name, or "*." and a domain for all names with one label more.
    public var host = ""
    public var endpointID = ""
    /// Empty if another certificate of the port covers the name.
    public var tls = CertificateConfiguration()

    public init() {}

    static var keys: [ConfigurationKey<Self>] {
        let tls: [ConfigurationKey<CertificateConfiguration>] = [
            .init("cert", \.cert, .path, "PEM certificate for this domain."),
            .init("key", \.key, .path, "PEM key of the certificate."),
        ]
        return [
            .init("host", \.host, .hostName, "The custom domain, such as shop.example.com or *.example.com."),
            .init("endpoint_id", \.endpointID, .endpointOrPart, "The endpoint that it routes to."),
        ] + tls.under("tls", \.tls)
    }
}

/// `tls.*` of a host name: the paths of its files.
public struct CertificateConfiguration: Equatable, Sendable {
    public var cert = ""
    public var key = ""

    var isSet: Bool { !cert.isEmpty }

    public init() {}
}

extension ValueType<String> {
    /// A host name as it is in certificates: several labels, of which the first can be "*".
    fileprivate static var hostName: Self {
        Self.name("NAME", "a host name such as shop.example.com or *.example.com") { text in
            let rest = text.hasPrefix("*.") ? String(text.dropFirst(2)) : text
            let isName = Array(rest.utf8).withUnsafeBytes { HostValue($0)?.endpoint != nil }
            return isName && !rest.contains(":") && rest.last != "."
        }
    }
}
