// SPDX-License-Identifier: MIT
// Answers the CA's HTTP-01 challenges for the host names of this server (RFC 8555 8.3). Loop-confined.

import PikoControl
import PikoCore
import PikoProxy

struct HTTP01Challenge: Policy {
    let certificates: AutomaticCertificates
    let challenges: ACMEChallengeGuard

    func decide(about request: any PolicyInput) -> PolicyDecision {
        guard challenges.isReservedChallenge(request) else { return .pass }
        let path = String(decoding: request.head.pathAndQuery, as: UTF8.self)
        guard let proof = certificates.http01KeyAuthorization(at: path, host: request.site.host) else {
            return ACMEChallengeGuard.notFound
        }
        var answer = LocalResponse(status: 200)
        answer.document = String(decoding: proof, as: UTF8.self)
        return .answer(answer)
    }
}
