// SPDX-License-Identifier: MIT
// Combines `Permissions` with this node's revocations and clock. All ports check access here. A value, any thread.

import PikoCore
import PikoRuntime

struct AccessChecker: Sendable {
    let permissions: Permissions
    let revocations: Revocations

    init(_ configuration: ServerConfiguration, revocations: Revocations) {
        permissions = Permissions(configuration)
        self.revocations = revocations
    }

    /// Returns why the principal may not perform the action; nil if it may.
    func denial(for principal: Principal, action: Action) -> DenialReason? {
        permissions.denialReason(for: principal, action: action, revocations: revocations, now: WallTime.now)
    }

    /// Returns why the principal may not use an endpoint whose rule the caller has already looked up.
    func denial(for principal: Principal, using endpoint: String, by rule: AccessRules.Rule?) -> DenialReason? {
        Permissions.denialReason(
            for: principal, using: endpoint, by: rule, workloads: permissions.workloads, revocations: revocations,
            now: WallTime.now)
    }
}
