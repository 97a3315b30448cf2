// SPDX-License-Identifier: MIT
// `proxy.domains` and `hosts`: requests for other host names are refused. With DNS rebinding, a web page could
// otherwise make a browser send requests here under a host name of the attacker.

import PikoCore
import PikoProxy

struct HostAllowlistPolicy: Policy {
    /// Without authentication, peers may be known by their loopback address alone, which a browser has too.
    let checksPeers: Bool

    func decide(about request: any PolicyInput) -> PolicyDecision {
        request.site.isForeign && (checksPeers || !request.isForwarded) ? .refuse(.unknownHost) : .pass
    }
}
