// SPDX-License-Identifier: MIT
// Which nodes are active or missing, and whether that is a partition. A plain value.

import PikoCore

package struct PeerMembershipTracker: Sendable {
    /// A node as gossip knows it.
    package struct Member: Sendable {
        let id: String
        let status: NodeStatus
        let address: String

        package init(id: String, status: NodeStatus, address: String) {
            self.id = id
            self.status = status
            self.address = address
        }
    }

    private struct UnreachableNode {
        let since: WallTime
        let address: String
        /// An active node now has its address, so it has probably restarted with another id.
        var isSuperseded = false
        var isDismissed = false
    }

    /// Time after which an unreachable node may have been removed for good.
    package static let removalTime: TimeAmount = .minutes(10)
    /// How long an unreachable node is remembered. Gossip forgets it sooner, long before a partition may heal.
    static let memory: TimeAmount = .days(1)
    /// If an operator dismisses a node that this node does not know, this node publishes the dismissal for this long,
    /// so that its peers adopt it.
    private static let relayTime: TimeAmount = .minutes(1)

    /// Clock offsets below this are ignored.
    private static let clockTolerance: TimeAmount = .seconds(30)

    /// The ids of the active nodes, including this one.
    package private(set) var active: [String] = []
    private var inactive: Set<String> = []
    private var lost: [String: UnreachableNode] = [:]
    private var relayed: [String: WallTime] = [:]
    /// The last report of each peer, and how far its clock is ahead.
    private(set) var reports: [String: (report: DirectoryReport, lead: ClockOffset)] = [:]
    var isInMinority = false

    func isActive(_ node: String) -> Bool { !inactive.contains(node) }
    /// False for a node of Go Piko, and until a peer's first report has arrived.
    package func hasReported(_ node: String) -> Bool { reports[node] != nil }

    /// The offset of a peer's clock, or nil if it is small, and its error. The measurement includes the report's age.
    func clock(of node: String) -> (skew: ClockOffset?, tolerance: TimeAmount) {
        guard let lead = reports[node]?.lead, lead.magnitude > Self.clockTolerance else { return (nil, .zero) }
        return (lead, Self.clockTolerance)
    }

    /// When each unreachable node was lost. Nodes that were dismissed, or have restarted with another id, are omitted.
    package var missing: [String: WallTime] {
        lost.filter { !$0.value.isDismissed && !$0.value.isSuperseded }.mapValues(\.since)
    }

    /// The missing nodes, including those that only a peer reports because this node has joined later.
    package var missingInCluster: Set<String> {
        Set(missing.keys).union(reports.filter { isActive($0.key) }.values.flatMap { $0.report.missing ?? [] })
    }

    package var dismissed: [String] { Set(lost.filter(\.value.isDismissed).keys).union(relayed.keys).sorted() }

    func hasMissingPeers(at now: WallTime) -> Bool { missing.values.contains { now - $0 < Self.removalTime } }

    /// Whether agents may be connected to nodes that this one cannot reach. A node that has joined during the partition
    /// learns of it from its peers.
    package func isPartitioned(at now: WallTime) -> Bool {
        isInMinority || hasMissingPeers(at: now)
            || reports.contains { isActive($0.key) && $0.value.report.missesPeers == true }
    }

    /// - Parameter members: all nodes, including this one.
    /// - Returns: the ids of the nodes that have become active or inactive.
    mutating func updateMembers(_ members: [Member], now: WallTime) -> Set<String> {
        let before = inactive
        active = members.filter { $0.status == .active }.map(\.id)
        for member in members {
            if member.status == .active {
                inactive.remove(member.id)
                relayed[member.id] = nil
            } else {
                inactive.insert(member.id)
            }

            let known = lost[member.id] ?? UnreachableNode(since: now, address: member.address)
            lost[member.id] = member.status == .unreachable ? known : nil
        }

        let addresses = Set(members.filter { $0.status == .active }.map(\.address))
        for (id, node) in lost where addresses.contains(node.address) { lost[id]?.isSuperseded = true }
        return before.symmetricDifference(inactive)
    }

    mutating func remove(_ node: String) {
        inactive.remove(node)
        reports[node] = nil
        if lost[node]?.isSuperseded == true { lost[node] = nil }
    }

    mutating func receive(_ report: DirectoryReport, from node: String, lead: ClockOffset) {
        reports[node] = (report, lead)
    }

    /// Stops counting an unreachable node as missing. If the node returns and fails again, it is missing again.
    mutating func dismissUnreachableNode(_ node: String, now: WallTime) {
        if lost[node] == nil { relayed[node] = now } else { lost[node]?.isDismissed = true }
    }

    mutating func refreshUnreachableNodes(now: WallTime) {
        lost = lost.filter { now - $0.value.since < Self.memory }
        relayed = relayed.filter { now.distance(to: $0.value) < Self.relayTime }
        for (peer, last) in reports where isActive(peer) {
            for node in last.report.dismissed ?? [] { lost[node]?.isDismissed = true }
        }
    }
}
