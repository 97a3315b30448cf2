// SPDX-License-Identifier: MIT
// Tells an agent that has ended from a load balancer that has restarted. Both cut a connection, but the balancer cuts
// those of other agents at its address in the same moment. A plain value.

/// The connections of agents that were cut a moment ago, without a clean close.
public struct ConnectionCuts: Sendable {
    /// Cuts within this time can come from the restart of one load balancer.
    private static let moment: TimeAmount = .seconds(1)

    private struct Host {
        /// Of the last cut.
        var process: UInt64?
        var time: Deadline
        /// When the last connection of another process was cut.
        var otherTime: Deadline?
        /// The listeners that count as ended, and since when.
        var ended: [ListenerName: Deadline] = [:]
    }

    private var hosts: [String?: Host] = [:]

    public init() {}

    /// Notes a cut. Returns whether the process has ended, and the listeners for which that holds. If it has not, these
    /// include the ones that counted as ended a moment ago.
    public mutating func note(_ listener: ListenerName, of process: UInt64?, at address: String?, now: Deadline)
        -> (hasEnded: Bool, listeners: [ListenerName])
    {
        var host = hosts.removeValue(forKey: address) ?? Host(process: process, time: now)
        defer { hosts[address] = host }
        if host.process != process { host.otherTime = host.time }
        (host.process, host.time) = (process, now)
        guard let other = host.otherTime, Self.isRecent(other, now) else {
            host.ended[listener] = now
            return (true, [listener])
        }
        let mistaken = host.ended.filter { Self.isRecent($0.value, now) }.keys
        host.ended = [:]
        return (false, mistaken + [listener])
    }

    /// Forgets old cuts. Call it now and then.
    public mutating func tidy(now: Deadline) {
        if !hosts.isEmpty { hosts = hosts.filter { Self.isRecent($0.value.time, now) } }
    }

    /// The clocks of loops can differ a little.
    private static func isRecent(_ time: Deadline, _ now: Deadline) -> Bool { now <= time + moment }
}
