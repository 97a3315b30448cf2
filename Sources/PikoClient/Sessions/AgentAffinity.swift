// SPDX-License-Identifier: MIT
// The agents that have served a forward's last connections. If an endpoint has several agents with `sticky`, the next
// connection goes to the same one. Shared by all loops.

import PikoCore
import Synchronization

public final class AgentAffinity: Sendable {
    private let seed = UInt64.random(in: 0 ... .max)
    private let marks = Mutex<[String: StickyAgentID]>([:])

    public init() {}

    func preference(for endpoint: String) -> StickyAgentPreference {
        StickyAgentPreference(seed: seed, last: marks.withLock { $0[endpoint] })
    }

    /// Remembers which agent has served the endpoint.
    /// - Parameter mark: identifies the agent; nil if the agent is not sticky.
    func record(_ mark: StickyAgentID?, of endpoint: String) { marks.withLock { $0[endpoint] = mark } }
}
