// SPDX-License-Identifier: MIT
// The periodic work of gossip: selects the nodes to contact in a tick, detects silent nodes, and contacts seeds and
// removed nodes again. Part of Gossip: pure, confined to one loop. GossipReceiving handles received messages.

import PikoCore

extension Gossip {
    mutating func tick() {
        forgivePause()
        judge()
        own.tick(interval: settings.interval)
        askNodes()
        askUnreachable()
        askForgotten()
        checkSeeds()
        ticks &+= 1
        nextTick = now + settings.interval + TimeAmount.random(in: .zero...settings.interval / 10, using: &random)
    }

    /// If this process was paused, the time must not count as silence of the other nodes.
    private mutating func forgivePause() {
        defer { lastTick = now }
        guard let lastTick, now - lastTick > settings.interval * 10 else { return }
        let pause = now - lastTick - settings.interval
        for id in order { members[id]?.arrivals.forgive(pause) }
        out.append(.log(.paused(pause)))
    }

    // MARK: Detecting silent nodes

    /// The minimum for the mean interval of a node's deltas, in milliseconds: the expected one if everything works.
    var leastMean: Double {
        Double(settings.interval.milliseconds) * max(1, Double(min(activeCount, Limit.rotation)) / 2)
    }

    private mutating func judge() {
        activeCount = members.values.count { $0.status == .active }
        weight = members.values.reduce(0) { $0 + $1.entries.weight }
        let least = leastMean
        let isCalm = members.values.allSatisfy {
            $0.arrivals.suspicion(now, least: least) <= ArrivalWindow.threshold / 2
        }
        for id in isCalm ? [] : activeIDs {
            guard let member = members[id] else { continue }
            let suspicion = member.arrivals.suspicion(now, least: least)
            if suspicion > ArrivalWindow.threshold {
                setStatus(id, .unreachable)
            } else if suspicion > ArrivalWindow.threshold / 2 {
                join(member.peer.address)  // A firewall may let only TCP through.
            }
        }
        guard activeCount < order.count else { return }
        for id in order {
            guard let member = members[id], let expiry = member.expiry, expiry <= now else { continue }
            forget(member)
        }
    }

    private mutating func forget(_ member: Member) {
        let id = member.peer.id
        members[id] = nil
        order.removeAll { $0 == id }
        tombstones[id] = Tombstone(
            peer: member.peer, hasLeft: member.status == .left, expiry: now + Limit.remembered,
            nextProbe: now + Limit.probe)
        if tombstones.count > Limit.tombstones,
            let oldest = tombstones.values.min(by: { ($0.expiry, $0.peer.id) < ($1.expiry, $1.peer.id) })
        {
            tombstones[oldest.peer.id] = nil
        }
        out += [.change(.removed(id: id)), .log(.nodeForgotten(member.peer))]
    }

    // MARK: Contacting nodes

    /// Sends one node a digest that requests news about all nodes. Sends further nodes a short digest that requests
    /// only their own news, as many as needed to contact every node within ten intervals.
    private mutating func askNodes() {
        for turn in 0..<max(1, (activeCount + Limit.rotation - 1) / Limit.rotation) {
            guard let peer = nextInRotation() else { return }
            let entries = turn == 0 ? digest(first: [peer.id]) : shortDigest([peer.id])
            send(.digest(from: settings.peer, isRequest: turn == 0, entries), to: peer.address)
        }
    }

    private mutating func nextInRotation() -> GossipPeer? {
        while let id = rotation.popLast() {
            if let member = members[id], member.status == .active { return member.peer }
        }
        rotation = activeIDs.shuffled(using: &random)
        return rotation.popLast().flatMap { members[$0]?.peer }
    }

    private mutating func askUnreachable() {
        guard activeCount < order.count else { return }
        let silent = order.filter { members[$0]?.status == .unreachable }
        guard let peer = silent.randomElement(using: &random).flatMap({ members[$0]?.peer }) else { return }
        send(.digest(from: settings.peer, isRequest: true, digest(first: [peer.id])), to: peer.address)
        if budgets.proofs.takeToken(now: now) { join(peer.address) }
    }

    /// Contacts a removed node from time to time, in case it has returned and no seed knows it.
    private mutating func askForgotten() {
        guard ticks % UInt64(Limit.rotation) == 0, !tombstones.isEmpty else { return }
        for (id, tombstone) in tombstones where tombstone.expiry <= now { tombstones[id] = nil }
        let candidates = tombstones.values.filter { !$0.hasLeft }.map(\.peer).sorted { $0.id < $1.id }
        if let peer = candidates.randomElement(using: &random) { probe(peer.address) }
    }

    mutating func probe(_ address: String) {
        send(.digest(from: settings.peer, isRequest: true, shortDigest([])), to: address)
    }

    /// Returns a digest of this node and the given ones only.
    func shortDigest(_ ids: [String]) -> [DigestEntry] {
        var room = settings.maxPacketSize - GossipSize.prefix - GossipSize.digestHeader(settings.peer)
        return ([ownDigest] + ids.compactMap { members[$0]?.digestEntry }).filter { fits($0, &room) }
    }

    /// Returns a digest with this node first, then the given ones, then recently changed ones (in at most half of the
    /// packet), then others at random.
    mutating func digest(first ids: [String], limit: Int = .max) -> [DigestEntry] {
        var room = min(settings.maxPacketSize, limit) - GossipSize.prefix - GossipSize.digestHeader(settings.peer)
        let named = [ownDigest] + ids.compactMap { members[$0]?.digestEntry }
        var chosen = named.filter { fits($0, &room) }
        let half = room / 2
        var left: [DigestEntry] = []
        chosen.reserveCapacity(order.count + 1)
        left.reserveCapacity(order.count)
        for id in order.shuffled(using: &random) where !ids.contains(id) {
            guard let index = members.index(forKey: id), members.values[index].status != .unreachable else { continue }
            let entry = members.values[index].digestEntry
            let isHot = members.values[index].isHot(now: now)
            if isHot, room > half, fits(entry, &room) { chosen.append(entry) } else { left.append(entry) }
        }
        for entry in left {
            if fits(entry, &room) { chosen.append(entry) } else if room < 64 { break }
        }
        return chosen
    }

    private func fits(_ entry: DigestEntry, _ room: inout Int) -> Bool {
        let size = GossipSize.digestEntry(entry)
        guard size <= room else { return false }
        room -= size
        return true
    }

    // MARK: Seeds

    private mutating func checkSeeds() {
        guard now >= nextSeedCheck, !own.hasLeft else { return }
        for (address, deadline) in dialing where deadline <= now { dialing[address] = nil }
        let addresses = activeAddresses
        let others = seeds.filter { !isOwn($0) }
        let isComplete = isJoined && !seeds.isEmpty && others.allSatisfy { addresses.contains($0) }
        // A load balancer that has picked this node may pick a peer next time.
        let mayBeBalanced = !aliases.isEmpty && settings.interval * ticks < Limit.expiry
        let isSearching = !isJoined && (seeds.isEmpty || !others.isEmpty || mayBeBalanced)
        let wait = isSearching ? Limit.seeds.joining : isComplete ? Limit.seeds.complete : Limit.seeds.missing
        nextSeedCheck = now + wait + TimeAmount.random(in: .zero...wait / 10, using: &random)
        out.append(.resolveSeeds)
        // Other nodes may contact this one before a seed has led to them.
        if !isJoined, others.isEmpty, let address = addresses.min() { join(address) }
    }

    private var activeAddresses: Set<String> {
        Set(members.values.filter { $0.status == .active }.map(\.peer.address))
    }

    /// Contacts the seeds that are not active members. Every seed gets a packet. While this node is alone, it also
    /// joins the seeds over TCP; that alone would be slow after a network failure, because a dead connection is
    /// detected only after some seconds.
    mutating func ask(seeds addresses: [String]) {
        guard !own.hasLeft else { return }
        if addresses.count > Limit.seedCount { out.append(.log(.limitReached(.gossipSeeds))) }
        seeds = Array(addresses.prefix(Limit.seedCount))
        aliases.formIntersection(seeds)
        let known = activeAddresses
        for address in seeds.shuffled(using: &random) where address != settings.peer.address {
            // A seed may have contacted this node first, which does not tell this node everything that the seed knows.
            if !known.contains(address) { probe(address) } else if isJoined { continue }
            if !isJoined || known.isEmpty { join(address) }
        }
    }

    private var fullDigest: [DigestEntry] {
        [ownDigest] + order.compactMap { members[$0] }.filter { $0.status != .unreachable }.map { $0.digestEntry }
    }

    /// A request that nodes of all versions answer, with little more than their digest.
    var probeRequest: [UInt8] { GossipMessage.join(from: settings.peer, [], fullDigest).bytes }

    /// The seeds that are neither this node nor a member that is active or has left.
    var missingSeeds: [String] {
        let known = Set(members.values.filter { $0.status != .unreachable }.map(\.peer.address))
        return seeds.filter { !isOwn($0) && !known.contains($0) }
    }

    /// Connects to a node and requests everything that it knows.
    /// - Parameter namesUnreachable: avoids getting all their keys again, but reports nodes that may be dead.
    mutating func join(_ address: String, namesUnreachable: Bool = false) {
        // A cached DNS answer lists deleted pods. Their dials must not keep a starting node from a peer that it knows.
        let limit = !isJoined && activeAddresses.contains(address) ? 2 * Limit.dials : Limit.dials
        guard dialing[address] == nil, dialing.count < limit else { return }
        dialing[address] = now + Limit.dialTime
        let digest = namesUnreachable ? [ownDigest] + order.compactMap { members[$0]?.digestEntry } : fullDigest
        // A part of the state would leave a gap at a peer that has restarted. A large one is left for the peer to pull.
        let state = own.entries.count <= Limit.pushedEntries ? [ownDelta] : []
        let bytes = GossipMessage.join(from: settings.peer, state, digest).bytes
        counters.connectionsOutbound += 1
        counters.streamBytesOutbound += UInt64(bytes.count)
        counters.digestEntriesOutbound += UInt64(digest.count)
        countOutbound(state)
        out.append(.join(bytes, to: address))
    }

    /// The peer gets what it lacks of this node's present state.
    mutating func recordPull(by id: String) { members[id]?.hasUnansweredAnnouncement = false }
}
