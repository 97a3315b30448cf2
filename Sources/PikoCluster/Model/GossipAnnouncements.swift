// SPDX-License-Identifier: MIT
// Makes peers fetch this node's new routes at once, instead of in their next round. Part of Gossip: pure, confined to
// one loop.

import PikoCore

/// Limits announcements, whose cost grows with the cluster.
///
/// Each new route adds to a backlog that drains in real time, whether it is announced or not. So a storm of agents
/// keeps the backlog above the limit, and is left to ordinary gossip, which carries many routes in a packet.
struct AnnouncementBudget: Sendable {
    private static let minCost: TimeAmount = .milliseconds(10)
    private static let costPerPeer: TimeAmount = .milliseconds(2)
    private static let limit: TimeAmount = .seconds(2)
    /// Announcements resume a second after a storm.
    private static let maxBacklog: TimeAmount = limit + .seconds(1)

    private var drainedAt: Deadline = .distantPast

    /// Records new routes, and returns whether they may be announced.
    mutating func admit(routes: Int, peers: Int, now: Deadline) -> Bool {
        let cost = max(Self.minCost, Self.costPerPeer * UInt64(peers)) * UInt64(routes)
        drainedAt = min(max(drainedAt, now) + cost, now + Self.maxBacklog)
        return drainedAt <= now + Self.limit
    }
}

extension Gossip {
    /// An announcement is a digest that lists only its sender and is no request. The peer replies with the version that
    /// it has, and gets the keys as usual. An unrequested delta would save that round trip, but could leave a gap at a
    /// peer that has restarted. Go Piko replies with an empty delta, and fetches the keys in its next round.
    mutating func announceRoutes() {
        // A compaction counts as a route. Peers fetch keys in order, so its keys would delay the next route.
        let routes = exchange(&newRoutes, with: 0) + (exchange(&own.hasBegunCompaction, with: false) ? 1 : 0)
        guard routes > 0, !own.hasLeft, budgets.announcements.admit(routes: routes, peers: activeCount, now: now) else {
            return
        }

        // A peer that has yet to reply gets these routes together with the earlier ones.
        for id in activeIDs {
            guard let member = members[id], !member.hasUnansweredAnnouncement else { continue }
            members[id]?.hasUnansweredAnnouncement = true
            send(.digest(from: settings.peer, isRequest: false, [ownDigest]), to: member.peer.address)
        }
    }

    static func isAnnouncement(_ digest: [DigestEntry], from peer: GossipPeer, isRequest: Bool) -> Bool {
        !isRequest && digest.count == 1 && digest[0].peer.id == peer.id
    }

    /// Starts an exchange with each member after the first join. Otherwise they would not announce their routes to
    /// this node, or send it their changes of the table, before their next round.
    mutating func introduceSelf(exceptTo seed: String) {
        for id in activeIDs where id != seed {
            guard let address = members[id]?.peer.address else { continue }
            send(.digest(from: settings.peer, isRequest: true, shortDigest([id])), to: address)
        }
    }
}
