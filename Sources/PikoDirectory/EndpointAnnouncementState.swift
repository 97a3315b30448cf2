// SPDX-License-Identifier: MIT
// What the nodes announce about one endpoint, and the state that follows from it. Plain values.

import PikoCore

struct EndpointAnnouncementState: Sendable {
    /// What one node announces.
    struct NodeAnnouncement: Sendable {
        let node: String
        var tunnels = 0
        /// The gossiped attributes about the endpoint's health, owner and agents. Others are not stored here.
        var marks: [EndpointGossipAttribute] = []

        var tier: UpstreamHealthTier { UpstreamHealthTier(announcedBy: marks) }
    }

    let firstSeen: WallTime
    var announcements: [NodeAnnouncement] = []
    var owner = FairShareOwner.unknown
    /// The key under which `EndpointDirectory.owned` lists the endpoint.
    var indexedOwner = FairShareOwner.unknown
    /// nil if the endpoint is not listed.
    var status: EndpointStatus?
    var isServed = false
    /// When `isServed` last changed.
    var changedAt = WallTime.epoch
    /// Since when the endpoint has had no healthy primary, as far as this node has seen; nil while it has one.
    var primaryLostAt: WallTime?
    /// The last time that a node's tunnel count for the endpoint rose from zero.
    var lastArrival = WallTime.epoch
    /// When a node last announced a new agent, and the last two separate moments at which one lost an agent.
    var lastAgentArrival = WallTime.epoch
    var agentLosses = (previous: WallTime.epoch, last: WallTime.epoch)

    /// Until this time, nodes without an announcement may know agents of the endpoint. After one tunnel has opened,
    /// gossip may still be delivering others. A closed one stays listed by its node.
    var settlesAt: WallTime {
        max(lastAgentArrival + EndpointDirectory.gossipDelay, agentLosses.last + EndpointDirectory.memory)
    }

    mutating func recordAgentChange(isArrival: Bool, now: WallTime) {
        if isArrival {
            lastAgentArrival = now
        } else {
            // The nodes of one agent report its loss at different times, but without an arrival in between.
            agentLosses = (lastAgentArrival >= agentLosses.last ? agentLosses.last : agentLosses.previous, now)
        }
    }

    mutating func updateAnnouncement(of node: String, with change: (inout NodeAnnouncement) -> Void) {
        let index = announcements.firstIndex { $0.node == node } ?? announcements.count
        if index == announcements.count { announcements.append(NodeAnnouncement(node: node)) }
        change(&announcements[index])
        if announcements[index].tunnels == 0, announcements[index].marks.isEmpty { announcements.remove(at: index) }
    }

    func hasPrimary(peers: PeerMembershipTracker) -> Bool {
        announcements.contains { $0.tunnels > 0 && $0.tier == .healthy && peers.isActive($0.node) }
    }

    /// The state according to the agents' health reports; nil if no active node has a tunnel.
    func reportedStatus(peers: PeerMembershipTracker) -> EndpointStatus? {
        var hasTunnel = false
        var hasHealthy = false
        var faults: [String] = []

        for announcement in announcements where announcement.tunnels > 0 && peers.isActive(announcement.node) {
            hasTunnel = true
            var hasReport = false
            for case .service(let health) in announcement.marks {
                hasReport = true
                if health == .healthy {
                    hasHealthy = true
                } else if health != .disabled {
                    faults.append(health.text)
                }
            }

            if !hasReport { hasHealthy = true }
        }

        guard hasTunnel else { return nil }
        switch (faults.min(), hasHealthy) {
        case (nil, true): return EndpointStatus(.online)
        case (nil, false): return EndpointStatus(.disabled, reason: "disabled by its owner")
        case (let fault?, true): return EndpointStatus(.degraded, reason: "one of its services is unhealthy: \(fault)")
        case (let fault?, false): return EndpointStatus(.serviceDown, reason: "the service is unhealthy: \(fault)")
        }
    }
}
