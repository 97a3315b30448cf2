// SPDX-License-Identifier: MIT
// Proves to the authority that issues certificates that the names of this server are its own. No such request reaches
// an agent, which could otherwise get a certificate for one of them. Only services that keep their certificate prove
// their names themselves: the authority is redirected to their own TLS.

import PikoCore

struct ProofPolicy: Policy {
    /// nil: the server gets its certificates elsewhere.
    private let certificates: Certificates?
    private let names: CertificateNames
    private let sites: Sites

    init?(_ configuration: ServerConfiguration, _ certificates: Certificates?, _ sites: Sites) {
        guard certificates != nil || !configuration.domain.isEmpty else { return nil }
        self.certificates = certificates
        names = CertificateNames(configuration, withHosts: certificates != nil)
        self.sites = sites
    }

    func decide(about request: any RequestFacts) -> PolicyDecision {
        let target = request.head.pathAndQuery
        guard target.starts(with: Certificates.proofs.utf8) else { return .pass }
        let host = request.site.host
        guard names.contains(host) else { return .pass }
        if request.lacksTLS, !names.isDomain(host), sites.passesTLS(at: request.site) { return .pass }
        guard let proof = certificates?.proof(at: String(decoding: target, as: UTF8.self), host: host) else {
            return .answer(ErrorResponse(404, "no such proof"))
        }
        var answer = ErrorResponse(200, "")
        answer.document = String(decoding: proof, as: UTF8.self)
        return .answer(answer)
    }
}
