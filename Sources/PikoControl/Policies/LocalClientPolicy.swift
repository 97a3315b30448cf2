// SPDX-License-Identifier: MIT
// A port without authentication serves only its own machine. The configuration does not show a reverse proxy in front
// of it, but X-Forwarded-For does.

import PikoCore
import PikoProxy

struct LocalClientPolicy: Policy {
    let machine: TrustedProxies

    func decide(about request: any PolicyInput) -> PolicyDecision {
        guard machine.forwardsOtherHost(request.head.fields) else { return .pass }
        return .answer(LocalResponse(403, HandshakeRefusal.otherMachine.text))
    }
}
