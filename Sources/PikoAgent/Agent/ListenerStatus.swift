// SPDX-License-Identifier: MIT
// The lines below a listener in `piko agent status`: its allow list and its current callers.

import PikoCore
import PikoEngine
import PikoProxy
import PikoRuntime

extension AgentListener {
    /// Maximum number of callers to list for one listener.
    private static let maxCallers = 200

    /// The text to append to the tunnels' state if the listener is disabled, or enabled for a limited time.
    var switchState: String {
        if !configuration.enabled { return ", disabled" }
        return windowEnd.map { ", enabled until \(ISO8601.format($0.rounded(.down)))" } ?? ""
    }

    /// The text to append if the listener is a standby, or has a bandwidth limit.
    var trafficState: String {
        (configuration.standby ? ", standby" : "") + (bandwidth.isLimited ? ", limited to \(bandwidth.limit)" : "")
    }

    /// One line for each caller and target. Callers' names come from the server, so the lines are escaped.
    var accessLines: [String] {
        let now = EventLoop.nanoseconds
        let groups = Dictionary(grouping: sessions.open) {
            "\($0.header.caller.isEmpty ? "anonymous" : $0.header.caller) → \($0.header.target)"
        }

        let callers = groups.sorted { $0.key < $1.key }.prefix(Self.maxCallers).map { name, open in
            let seconds = (now &- (open.map(\.startedAt).min() ?? now)) / 1_000_000_000
            let age = Duration.seconds(max(seconds, 1)).configured
            return "\(name): \(open.count == 1 ? "1 session for" : "\(open.count) sessions, the oldest for") \(age)"
        }

        let rest = groups.count > callers.count ? ["and \(groups.count - callers.count) more: see the audit log"] : []
        return (configuration.allowRequests.map { "allows \($0)" } + callers + rest)
            .map { "  \(UntrustedText.escaped($0, for: .terminal))" }
    }
}
