// SPDX-License-Identifier: MIT
// Handles what gossip receives: packets, joins and leaves, and decides which information to trust. Part of Gossip:
// pure, confined to one loop. Only a node's own messages prove that it is alive; information from other nodes
// is trusted for its keys only.

import PikoCore

extension Gossip {
    mutating func receive(_ bytes: ArraySlice<UInt8>, from source: String) {
        do {
            receive(try GossipMessage.read(bytes), from: source)
        } catch {
            counters.packetBytesInbound += UInt64(bytes.count)
            reject(GossipEnvelope.isSealed(bytes) ? .sealed : .malformed, source)
        }
    }

    mutating func receive(_ message: GossipMessage, from source: String, isSealed: Bool = false) {
        let size = GossipSize.packet(message)
        counters.packetBytesInbound += UInt64(size + settings.envelope)
        switch message {
        case .digest(let peer, let isRequest, let entries):
            guard isAnother(peer, source), isAccepted(peer, source) else { return }
            receive(digest: entries, from: peer, isRequest: isRequest, limit: isSealed ? .max : answerLimit(peer, size))
        case .delta(let peer, let nodes):
            guard isAnother(peer, source), isAccepted(peer, source) else { return }
            // The sender may have had no room for its next key.
            let max = settings.maxPacketSize
            let isLarge = size > max / 2 || max > Limit.largeEntry && size + Limit.largeEntry > max
            receive(delta: nodes, from: peer, isLarge: isLarge)
        case .join, .leave:
            reject(.malformed, source)
        }
    }

    /// Whether the message comes from another node with a valid name.
    private mutating func isAnother(_ peer: GossipPeer, _ source: String) -> Bool {
        guard peer.id == settings.peer.id else { return hasName(peer, source) }
        counters.rejected[.ownID, default: 0] += 1
        if peer.address != settings.peer.address, now >= nextLine.twin {
            nextLine.twin = now + .seconds(10)
            out.append(.log(.sameID(address: source)))
        }
        return false
    }

    /// Counts packets from unknown nodes and limits how many are handled per second, because anybody can forge them.
    private mutating func isAccepted(_ peer: GossipPeer, _ source: String) -> Bool {
        guard members[peer.id] == nil else { return true }
        counters.unknownNodePackets += 1
        guard budgets.strangers.takeToken(now: now) else {
            reject(.bound, source)
            return false
        }
        return true
    }

    mutating func hasName(_ peer: GossipPeer, _ source: String) -> Bool {
        if isNamed(peer) { return true }
        reject(.unnamed, source)
        return false
    }

    private func isNamed(_ peer: GossipPeer) -> Bool {
        !peer.id.isEmpty && !peer.address.isEmpty && peer.id.utf8.count <= 256 && peer.address.utf8.count <= 280
    }

    // MARK: Digests

    /// Returns the maximum size of the reply to a digest, in bytes. The sender address of a packet can be forged, so an
    /// address that is not verified gets at most as many bytes as it sent.
    private func answerLimit(_ peer: GossipPeer, _ size: Int) -> Int {
        members[peer.id]?.provenAddress == peer.address ? .max : size
    }

    private mutating func receive(digest: [DigestEntry], from peer: GossipPeer, isRequest: Bool, limit: Int) {
        counters.digestEntriesInbound += UInt64(digest.count)
        let claims = digest.first { $0.peer.id == peer.id }?.version
        guard accept(peer, claims: claims, isCertain: false) else { return }
        if Self.isAnnouncement(digest, from: peer, isRequest: isRequest) { return pull(from: peer, limit: limit) }
        recordPull(by: peer.id)
        // Most entries match what this node knows.
        let differing = digest.filter { members[$0.peer.id]?.version != $0.version }
        for entry in differing { receive(entry) }
        if limit < .max { askForProof(peer) } else { catchUp(with: differing, of: peer) }
        if let claims, members[peer.id]?.misses(claims) == true, budgets.proofs.takeToken(now: now) {
            join(peer.address)
        }
        guard budgets.answers.takeToken(now: now) else {
            counters.unanswered += 1
            return
        }
        let answer = GossipMessage.delta(from: settings.peer, delta(above: differing, limit: limit))
        var left = limit - GossipSize.packet(answer)
        guard left >= 0 else { return }
        send(answer, to: peer.address)
        guard isRequest else { return }
        let ahead = differing.filter { entry in members[entry.peer.id].map { $0.version < entry.version } ?? false }
        // A long request that mostly matches has named the sender's news, so the other nodes need no comparison.
        let isInSync = limit == .max && digest.count > Limit.rotation && differing.count <= digest.count / 3
        let ids = ahead.map { $0.peer.id }
        let entries =
            isInSync ? shortDigest([peer.id] + ids.filter { $0 != peer.id }) : self.digest(first: ids, limit: left)
        let ownDigest = GossipMessage.digest(from: settings.peer, isRequest: false, entries)
        left -= GossipSize.packet(ownDigest)
        if left >= 0 { send(ownDigest, to: peer.address) }
    }

    /// Replies to an announcement. The reply is larger, so an unverified address gets a join instead.
    private mutating func pull(from peer: GossipPeer, limit: Int) {
        guard limit == .max else { return askForProof(peer) }
        guard budgets.answers.takeToken(now: now) else { return }
        send(.digest(from: settings.peer, isRequest: false, shortDigest([peer.id])), to: peer.address)
    }

    /// Connects to a node whose address is not verified yet. Its reply verifies the address.
    private mutating func askForProof(_ peer: GossipPeer) {
        guard let member = members[peer.id], now >= member.nextProof, dialing.isEmpty,
            budgets.proofs.takeToken(now: now)
        else {
            return
        }
        members[peer.id]?.nextProof = now + Limit.proof
        join(peer.address)
    }

    private mutating func receive(_ entry: DigestEntry) {
        let id = entry.peer.id
        if id == settings.peer.id { return refute(entry.version) }
        guard members[id] == nil, !entry.left else { return }
        if tombstones[id] != nil { return receiveFromForgotten(entry.peer) }
        add(entry.peer)
    }

    /// Other nodes still report a node that was removed here. The report is not trusted, but the node itself is
    /// contacted.
    private mutating func receiveFromForgotten(_ peer: GossipPeer) {
        guard var tombstone = tombstones[peer.id] else { return }
        tombstone.expiry = now + Limit.remembered
        let isDue = now >= tombstone.nextProbe
        if isDue { tombstone.nextProbe = now + Limit.probe }
        tombstones[peer.id] = tombstone
        if isDue, isNamed(peer) { probe(peer.address) }
    }

    /// Returns as many of the entries that a digest lacks as fit. The order of the nodes is random, so that each gets
    /// its turn.
    private mutating func delta(above digest: [DigestEntry], limit: Int) -> [NodeDelta] {
        var room =
            min(settings.maxPacketSize, limit) - GossipSize.prefix - GossipSize.deltaHeader(settings.peer, entries: 0)
        var lacking = digest.filter { version(of: $0.peer.id) > $0.version }
        lacking.shuffle(using: &random)
        var nodes: [NodeDelta] = []
        for entry in lacking where room > 0 {
            guard let node = part(of: entry.peer.id, above: entry.version, &room) else { continue }
            nodes.append(node)
        }
        return nodes
    }

    private func version(of id: String) -> UInt64 { id == settings.peer.id ? own.version : members[id]?.version ?? 0 }

    private func part(of id: String, above version: UInt64, _ room: inout Int) -> NodeDelta? {
        guard let peer = id == settings.peer.id ? settings.peer : members[id]?.peer else { return nil }
        var entries: [GossipEntry] = []
        // The number of entries takes one byte up to 127, and at most three.
        var left = room - GossipSize.deltaHeader(peer, entries: 1) - 2
        let known = id == settings.peer.id ? own.entries : members[id]?.entries
        known?.forEach(above: version) { entry in
            let size = GossipSize.entry(entry)
            guard size <= left else { return false }
            left -= size
            entries.append(entry)
            return true
        }
        guard !entries.isEmpty else { return nil }
        room = left
        return NodeDelta(peer: peer, entries: entries)
    }

    // MARK: Deltas

    private mutating func receive(delta: [NodeDelta], from peer: GossipPeer, isLarge: Bool) {
        let claims = delta.first { $0.peer.id == peer.id }?.entries.last?.version
        guard accept(peer, claims: nil, isCertain: false) else { return }
        adoptAddress(peer, claims: claims)
        heartbeat(peer.id, isPacket: true)
        var advanced: [String] = []
        for node in delta where receive(node, from: peer, isWhole: false) { advanced.append(node.peer.id) }
        guard isLarge, !advanced.isEmpty, budgets.pulls.takeToken(now: now) else { return }
        send(.digest(from: settings.peer, isRequest: false, shortDigest(advanced)), to: peer.address)
    }

    /// Applies the entries of a node. Returns true if some of them were new.
    /// - Parameter isWhole: the delta contains all entries after the known version. If false, an unknown node is
    ///   accepted only from its first key on: a late reply to a request of this node's previous run would otherwise
    ///   leave a gap that is never filled.
    private mutating func receive(_ node: NodeDelta, from sender: GossipPeer, isWhole: Bool) -> Bool {
        counters.deltaEntriesInbound += UInt64(node.entries.count)
        let id = node.peer.id
        guard let first = node.entries.first, let last = node.entries.last else { return false }
        if id == settings.peer.id {
            refute(last.version)
            return false
        }
        if let member = members[id], sender.id != id, now < member.speaksForItselfUntil { return false }
        if members[id] == nil {
            if tombstones[id] != nil { receiveFromForgotten(node.peer) }
            guard tombstones[id] == nil, !node.entries.contains(where: { $0.key == GossipKey.left }) else {
                return false
            }
            guard add(node.peer) else { return false }
        }
        guard isWhole || members[id]?.version != 0 || first.key == GossipKey.proxyAddress else {
            join(sender.address)
            return false
        }
        return apply(node)
    }

    private mutating func apply(_ node: NodeDelta) -> Bool {
        let id = node.peer.id
        let weight = node.entries.reduce(0) { $0 + VersionedEntries.weight(of: $1) }
        guard self.weight + weight <= Limit.weight else {
            meetBound(.tooMuchState)
            return false
        }
        self.weight += weight
        var changes: [ClusterChange] = []
        let applied = members[id]?.apply(node.entries, now: now, &changes) ?? 0
        out += changes.map { .change($0) }
        if members[id]?.entries.count == Member.maxEntries { meetBound(.limitReached(.gossipKeys)) }
        guard applied > 0, let member = members[id] else { return false }
        if isNamed(node.peer) { members[id]?.peer.address = node.peer.address }
        if member.hasLeft, member.status != .left { setStatus(id, .left) }
        if !member.hasLeft, member.status == .left { setStatus(id, .active) }
        return true
    }

    // MARK: Joins and leaves

    mutating func answer(_ bytes: ArraySlice<UInt8>) {
        counters.connectionsInbound += 1
        counters.streamBytesInbound += UInt64(bytes.count)
        let reply = reply(to: bytes)
        counters.streamBytesOutbound += UInt64(reply.count)
        out.append(.answer(reply))
    }

    /// Returns the reply, or an empty array if the message was rejected and counted.
    private mutating func reply(to bytes: ArraySlice<UInt8>) -> [UInt8] {
        switch try? GossipMessage.read(bytes) {
        // A seed may be this node under another address. The reply tells it so.
        case .join(settings.peer, _, _): return GossipReply(from: settings.peer, nodes: []).bytes(toJoin: true)
        case .join(let peer, let nodes, let digest):
            guard isAnother(peer, peer.address) else { return [] }
            let claims = digest.first { $0.peer.id == peer.id }?.version
            guard accept(peer, claims: claims, isCertain: true) else { return [] }
            heartbeat(peer.id, isPacket: false)
            for node in nodes { _ = receive(node, from: peer, isWhole: node.peer.id == peer.id) }
            counters.digestEntriesInbound += UInt64(digest.count)
            for entry in digest { receive(entry) }
            recordPull(by: peer.id)
            // A join without the peer's state only announces it, and UDP may be blocked.
            if nodes.isEmpty, claims ?? 0 > version(of: peer.id), budgets.proofs.takeToken(now: now) {
                join(peer.address)
            }
            // A node of Go Piko takes the first reply for everything. It starts with few keys, so its join has them.
            let isPaged = nodes.isEmpty || members[peer.id]?.isStarting == true
            let lacking = wholeDelta(above: digest, limit: isPaged ? Limit.page : .max)
            countOutbound(lacking)
            return GossipReply(from: settings.peer, nodes: lacking).bytes(toJoin: true)
        case .leave(let peer, let nodes):
            guard isAnother(peer, peer.address) else { return [] }
            for node in nodes where node.peer.id == peer.id && members[peer.id] != nil {
                _ = receive(node, from: peer, isWhole: true)
            }
            return GossipReply(from: settings.peer, nodes: []).bytes(toJoin: false)
        default:
            reject(GossipEnvelope.isSealed(bytes) ? .sealed : .malformed, "")
            return []
        }
    }

    /// Returns everything that a complete digest lacks. Nodes that are unreachable from here are not reported to nodes
    /// that do not know them.
    /// - Parameter limit: the maximum number of entries.
    private func wholeDelta(above digest: [DigestEntry], limit: Int) -> [NodeDelta] {
        let known = Dictionary(digest.map { ($0.peer.id, $0.version) }) { first, _ in first }
        var nodes: [NodeDelta] = []
        var room = limit
        func add(_ entries: VersionedEntries, of peer: GossipPeer) {
            var lacking: [GossipEntry] = []
            entries.forEach(above: known[peer.id] ?? 0) { entry in
                if lacking.count < room { lacking.append(entry) }
                return lacking.count < room
            }
            room -= lacking.count
            if !lacking.isEmpty { nodes.append(NodeDelta(peer: peer, entries: lacking)) }
        }

        add(own.entries, of: settings.peer)
        for member in order.compactMap({ members[$0] }) where known[member.peer.id] != nil || member.status == .active {
            add(member.entries, of: member.peer)
        }
        return nodes
    }

    /// Returns the reply, if it is accepted.
    mutating func takeReply(_ bytes: ArraySlice<UInt8>, from address: String) -> GossipReply? {
        counters.streamBytesInbound += UInt64(bytes.count)
        guard let reply = try? GossipReply.read(bytes, toJoin: true) else {
            reject(.malformed, address)
            return nil
        }
        // The same address may lead to this node or to another one, so it is contacted again.
        guard reply.from != settings.peer else {
            if seeds.contains(address) { aliases.insert(address) }
            return nil
        }
        aliases.remove(address)
        guard isAnother(reply.from, address), accept(reply.from, claims: nil, isCertain: true) else { return nil }
        heartbeat(reply.from.id, isPacket: false)
        if reply.from.address == address { members[reply.from.id]?.provenAddress = address }
        for node in reply.nodes { _ = receive(node, from: reply.from, isWhole: true) }
        if !isJoined {
            out.append(.log(.joined(by: reply.from.id)))
            introduceSelf(exceptTo: reply.from.id)
        }
        isJoined = true
        return reply
    }
}
