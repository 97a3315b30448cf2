// SPDX-License-Identifier: MIT
// Keeps ACME HTTP-01 challenges for the server's host names away from agents, which could otherwise get a certificate
// for such a name. The exception is a service with TLS passthrough: the CA is redirected to HTTPS, where the service
// answers the challenge itself.

import PikoCore
import PikoProxy

package struct ACMEChallengeGuard: Policy {
    package static let path = "/.well-known/acme-challenge/"
    package static var notFound: PolicyDecision { .answer(LocalResponse(404, "no such proof")) }

    private let names: CertificateNameMapper
    private let sites: SiteRegistry

    init(_ names: CertificateNameMapper, sites: SiteRegistry) {
        self.names = names
        self.sites = sites
    }

    /// Creates the guard for a server that has a domain but does not order its certificates; nil without a domain.
    init?(_ configuration: ServerConfiguration, sites: SiteRegistry) {
        guard !configuration.domain.isEmpty else { return nil }
        self.init(CertificateNameMapper(configuration, withHosts: false), sites: sites)
    }

    /// Whether the request is a challenge that only the server may answer.
    package func isReservedChallenge(_ request: any PolicyInput) -> Bool {
        guard request.head.pathAndQuery.starts(with: Self.path.utf8) else { return false }
        let host = request.site.host
        guard names.isManagedHostName(host) else { return false }
        return !(request.lacksTLS && !names.isServerDomain(host) && sites.usesTLSPassthrough(at: request.site))
    }

    package func decide(about request: any PolicyInput) -> PolicyDecision {
        isReservedChallenge(request) ? Self.notFound : .pass
    }
}

extension CertificateNameMapper {
    /// - Parameter withHosts: whether to include the names in `hosts` that have no certificate file.
    package init(_ configuration: ServerConfiguration, withHosts: Bool = true) {
        let domain = configuration.domain
        self.init(
            // Agents and other nodes use the bare name even if the endpoints have other domains.
            domains: configuration.proxy.domains + (domain.isEmpty ? [] : [domain]),
            hosts: withHosts ? configuration.hosts.filter { $0.tls.cert.isEmpty }.map(\.host) : [],
            hasWildcards: !configuration.acme.dnsHook.isEmpty)
    }
}
