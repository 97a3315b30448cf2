// SPDX-License-Identifier: MIT
// `proxy.allowed_origins`: a web page of another origin must not make a browser connect to a TCP service.

import PikoCore
import PikoProxy

struct OriginPolicy: Policy {
    let allowed: [String]
    /// An image or a link has no Origin. Only a port without authentication refuses them: a public site needs both.
    let refusesCrossSite: Bool

    func decide(about request: any PolicyInput) -> PolicyDecision {
        let head = request.head
        let isCrossSite =
            refusesCrossSite && !head.traits.hasOrigin
            && head.fields.value(named: "sec-fetch-site")?.elementsEqual("cross-site".utf8) == true
        guard isCrossSite || WebSocketUpgradeCheck.hasForbiddenOrigin(head, allowed: allowed) else { return .pass }
        if request.isTCP { return .refuse(.foreignOrigin) }
        request.excludeTCPServices(.foreignPage)
        return .pass
    }
}
