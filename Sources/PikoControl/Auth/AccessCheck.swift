// SPDX-License-Identifier: MIT
// Asks Permissions with what this node knows: who is out, and the time. All ports ask here. A value, any thread.

import PikoCore
import PikoRuntime

struct AccessCheck: Sendable {
    let permissions: Permissions
    let revocations: Revocations

    init(_ configuration: ServerConfiguration, _ revocations: Revocations) {
        permissions = Permissions(configuration)
        self.revocations = revocations
    }

    /// Returns why the asker may not do it; nil: it may.
    func objection(to asker: Asker, _ purpose: Purpose) -> Objection? {
        permissions.objection(to: asker, purpose, revocations, now: WallTime.now.unixSeconds)
    }

    /// The same for an endpoint whose rule the caller knows already.
    func objection(to asker: Asker, using endpoint: String, by rule: AccessRules.Rule?) -> Objection? {
        Permissions.objection(to: asker, using: endpoint, by: rule, revocations, now: WallTime.now.unixSeconds)
    }
}
