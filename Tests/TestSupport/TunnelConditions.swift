// SPDX-License-Identifier: MIT
// Builds the condition of a tunnel from its agent's notices.

import PikoCore

extension TunnelCondition {
    public static func after(_ notices: TunnelNotice..., isStandby: Bool = false) -> Self {
        var condition = TunnelCondition(isStandby: isStandby)
        for notice in notices { _ = condition.handle(.notice(notice, queueTimeout: .seconds(10)), now: .distantPast) }
        return condition
    }

    public static var returningStandby: Self {
        var condition = TunnelCondition(isStandby: true)
        _ = condition.handle(.standbyReturned(requestTimeout: .zero), now: .distantPast)
        return condition
    }
}
