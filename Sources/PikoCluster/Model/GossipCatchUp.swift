// SPDX-License-Identifier: MIT
// Fetches many keys at once over TCP: when a node starts, and when it lags far behind. Part of Gossip: pure, confined
// to one loop.

import PikoCore

extension Gossip {
    /// A ready peer's reply to a join has all routes. A peer that is starting itself may know only a part of them, so
    /// the node goes on to its other seeds and members until a ready one replies, or until it has the keys of each.
    struct Startup: Sendable {
        /// Seeds that have not replied by then count as dead.
        let seedDeadline: Deadline
        /// The addresses whose join has ended, with or without a reply.
        var tried: Set<String> = []
        /// The number of full replies so far. Each is followed by another join.
        var pages: UInt64 = 0
        var hasAllRoutes = false
    }

    /// How far a starting node has read the routes.
    var routeProgress: StateTransfer.Progress {
        guard let startup, !startup.hasAllRoutes else { return StateTransfer.Progress(hasCopy: true) }

        var progress = StateTransfer.Progress(position: startup.pages)
        if startup.pages > 0 { progress.awaitPeer(isReachable: activeCount > 0) }
        for member in members.values {
            progress.position &+= min(member.version, member.firstClaim ?? 0)
            guard !member.isRead, member.status == .active || member.status == .unreachable && member.hasSpoken else {
                continue
            }
            progress.awaitPeer(isReachable: member.status == .active)
        }
        if isJoined, now < startup.seedDeadline, !startup.tried.isSuperset(of: missingSeeds) {
            progress.awaitPeer(isReachable: true)
        }
        return progress
    }

    mutating func setStarting(_ isStarting: Bool) {
        startup = isStarting ? Startup(seedDeadline: now + JoinProgress.replyTimeout) : nil
        _ = own.mark(GossipKey.starting, isStarting)
    }

    mutating func receiveJoinReply(_ bytes: ArraySlice<UInt8>, from address: String) {
        dialing[address] = nil
        let before = (keys: keyCount, versions: versionSum)
        guard let reply = takeReply(bytes, from: address) else { return joinDidEnd(at: address) }

        if reply.nodes.reduce(0, { $0 + $1.entries.count }) == Limit.page {
            if keyCount > before.keys || startup?.pages == 0 { startup?.pages += 1 }
            if versionSum != before.versions { fetchKeys(from: address) }
            return
        }
        members[reply.from.id]?.firstClaim = 0
        if members[reply.from.id]?.isStarting == false { startup?.hasAllRoutes = true }
        joinDidEnd(at: address)
    }

    private var versionSum: UInt64 { members.values.reduce(0) { $0 &+ $1.version } }
    private var keyCount: Int { members.values.reduce(0) { $0 + $1.entries.count } }

    mutating func joinDidEnd(at address: String) {
        dialing[address] = nil
        startup?.tried.insert(address)

        guard let startup, isJoined, !startup.hasAllRoutes, startup.pages == 0 else { return }
        let unread = activeIDs.compactMap { members[$0] }.filter { !$0.isRead }.map(\.peer.address)
        for address in unread + missingSeeds where !startup.tried.contains(address) { join(address) }
    }

    /// Packets carry about 3,000 keys a second. That is too slow when thousands of agents leave a draining node, so a
    /// node that lacks many keys of a digest fetches them with one join.
    mutating func catchUp(with digest: [DigestEntry], of peer: GossipPeer) {
        guard isJoined, now >= lastCatchUp.time + Limit.catchUp else { return }
        // Resumes after a page that has failed.
        if let startup, startup.pages > 0, !startup.hasAllRoutes { return fetchKeys(from: peer.address) }

        var lag: UInt64 = 0
        for entry in digest {
            // Keys that this node refuses would be fetched again and again.
            guard let version = members[entry.peer.id]?.version, version < entry.version,
                entry.version - version < Limit.versionsOfRun, members[entry.peer.id]?.isHot(now: now) == true
            else { continue }
            lag += entry.version - version
        }
        if lag > Limit.lag { fetchKeys(from: peer.address) }
    }

    /// Asks one peer at a time, because all would send the same keys.
    private mutating func fetchKeys(from address: String) {
        guard dialing[lastCatchUp.address] == nil else { return }
        lastCatchUp = (address, now)
        join(address, namesUnreachable: true)
    }
}
