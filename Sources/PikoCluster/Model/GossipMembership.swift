// SPDX-License-Identifier: MIT
// Manages the members of the cluster: adds nodes, and detects that they returned, restarted or changed their status.
// Part of Gossip: pure, confined to one loop. GossipRounds detects silent nodes.

import PikoCore

extension Gossip {
    /// Handles a message from the node itself, which is the only proof that it is alive. Returns false if the node
    /// cannot be added.
    /// - Parameters:
    ///   - claims: the version that the node reports for itself.
    ///   - isCertain: the message came over a connection and is current; a packet may be delayed.
    mutating func accept(_ peer: GossipPeer, claims: UInt64?, isCertain: Bool) -> Bool {
        if members[peer.id] == nil {
            tombstones[peer.id] = nil
            guard add(peer) else { return false }
        } else {
            adoptAddress(peer, claims: claims)
            if let claims { weigh(claims, of: peer, isCertain: isCertain) }
        }
        if startup != nil, members[peer.id]?.firstClaim == nil { members[peer.id]?.firstClaim = claims }
        if members[peer.id]?.hasSpoken == false {
            members[peer.id]?.hasSpoken = true
            markPredecessorsUnreachable(of: peer)
        }
        return true
    }

    /// A node that crashes returns with a new id, usually at the same address. Until its old id times out, requests for
    /// that id would reach the new process, which has none of its tunnels. An address belongs to one process, so the
    /// old id is unreachable as soon as the new one speaks. If the old id is alive, its next message shows it.
    private mutating func markPredecessorsUnreachable(of successor: GossipPeer) {
        for id in order where id != successor.id {
            guard let member = members[id], member.status == .active, member.peer.address == successor.address else {
                continue
            }
            setStatus(id, .unreachable)
        }
    }

    /// Updates the address of a node that restarted elsewhere. A delayed packet of its previous run must not change it
    /// back.
    mutating func adoptAddress(_ peer: GossipPeer, claims: UInt64?) {
        guard let member = members[peer.id], member.peer.address != peer.address else { return }
        guard member.status == .unreachable || claims.map({ $0 >= member.version }) ?? false else { return }
        members[peer.id]?.peer.address = peer.address
    }

    /// Resets a node that restarted: it reports a lower version of itself than other nodes know. A single packet is not
    /// enough, because it may be delayed.
    private mutating func weigh(_ claims: UInt64, of peer: GossipPeer, isCertain: Bool) {
        guard let member = members[peer.id] else { return }
        guard claims < member.version, !Self.isSameRun(claims, member.version) else {
            if member.lowSince != nil { members[peer.id]?.lowSince = nil }
            return
        }
        guard isCertain || member.lowSince.map({ now - $0 >= Limit.lowClaims }) ?? false else {
            if member.lowSince == nil { members[peer.id]?.lowSince = now }
            return
        }
        var changes: [ClusterChange] = []
        members[peer.id]?.beginAnew(&changes)
        members[peer.id]?.speaksForItselfUntil = now + Limit.earlierLife
        members[peer.id]?.peer.address = peer.address
        out += changes.map { .change($0) }
        if member.status == .left { setStatus(peer.id, .active) }
    }

    /// Whether two versions belong to the same run of a node, so that the lower one is a late message and no restart.
    /// Packets can overtake a join, and resetting the node would then lose their keys for good. Our versions start at
    /// the time in microseconds, so those of one run are large and close together. Those of Piko 0.9 start at 1.
    private static func isSameRun(_ lower: UInt64, _ higher: UInt64) -> Bool {
        lower > 1 << 40 && higher - lower < Limit.versionsOfRun
    }

    /// Adds a node of which only the name and address are known. Returns false if there are too many nodes.
    @discardableResult
    mutating func add(_ peer: GossipPeer) -> Bool {
        guard hasName(peer, "") else { return false }
        guard members.count < Limit.nodes else {
            meetBound(.tooManyNodes)
            return false
        }
        members[peer.id] = Member(peer: peer, interval: settings.interval, now: now)
        order.append(peer.id)
        activeCount += 1
        out += [.change(.added(id: peer.id)), .log(.nodeFound(peer))]
        if peer.address == settings.peer.address { markPredecessorsUnreachable(of: settings.peer) }
        return true
    }

    /// Counts that a limit was reached, and logs it from time to time.
    mutating func meetBound(_ fact: GossipFact) {
        counters.rejected[.bound, default: 0] += 1
        guard now >= nextLine.bound else { return }
        nextLine.bound = now + .seconds(10)
        out.append(.log(fact))
    }

    /// Records a delta that came from the node itself.
    mutating func heartbeat(_ id: String, isPacket: Bool) {
        guard let status = members[id]?.status else { return }
        if isPacket { members[id]?.lastPacket = now }
        let least = leastMean
        if status == .unreachable {
            setStatus(id, .active)
        } else if isPacket {
            members[id]?.arrivals.heard(now)
        } else {
            members[id]?.arrivals.answered(now, least: least)
        }
    }

    mutating func setStatus(_ id: String, _ status: NodeStatus) {
        guard let member = members[id] else { return }
        members[id]?.status = status
        members[id]?.expiry = status == .active ? nil : now + Limit.expiry
        if status == .active { members[id]?.arrivals = ArrivalWindow(first: settings.interval, now: now) }
        out.append(.change(.status(id: id, status)))
        switch status {
        case .active: out.append(.log(.nodeBack(member.peer)))
        case .unreachable: out.append(.log(.nodeUnreachable(member.peer)))
        case .left: out.append(.log(.nodeLeft(member.peer)))
        }
    }
}
