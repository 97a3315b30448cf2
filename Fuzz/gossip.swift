// SPDX-License-Identifier: MIT
// Fuzzes the gossip messages of other nodes: the parser, and a node that receives them. A parsed message must survive
// encoding and parsing unchanged. A node must keep its packets and its list of nodes within their limits, ignore what
// others say about itself, and count correctly. Each input gets a new node, so every finding can be repeated.
// fuzz-sources: Sources/PikoCluster/Model/*.swift
// fuzz-seeds: gossip.hex

@testable import PikoCore

@_cdecl("LLVMFuzzerTestOneInput")
public func fuzzOne(_ start: UnsafePointer<UInt8>?, _ count: Int) -> CInt {
    let bytes = Array(UnsafeBufferPointer(start: start, count: count))
    checkCodec(bytes[...])
    var listener = Listener()
    // Whole, then in two pieces, so that one input can be two messages.
    for piece in [bytes[...], bytes[..<(count / 2)], bytes[(count / 2)...]] { listener.hear(piece) }
    listener.check()
    return 0
}

/// Checks that an accepted message has an end, that the end does not depend on how the bytes are split, and that the
/// bytes up to the end are accepted too.
private func checkEnd(_ bytes: ArraySlice<UInt8>, _ end: GossipMessageEnd, isTaken: (ArraySlice<UInt8>) -> Bool) {
    var whole = end, split = end
    let isOver = bytes.withUnsafeBytes { whole.isOver(after: $0) }
    let last = bytes.withUnsafeBytes { bytes in
        bytes.indices.first { split.isOver(after: .init(rebasing: bytes[$0...$0])) }
    }
    precondition(isOver == (last != nil), "the end depends on how the bytes are split")
    guard isTaken(bytes) else { return }
    guard let last else { fatalError("an accepted message has no end") }
    precondition(isTaken(bytes.prefix(last + 1)), "the bytes up to the end are refused")
}

private func checkEnds(_ bytes: ArraySlice<UInt8>) {
    for isJoin in [true, false] {
        checkEnd(bytes, .ofReply(toJoin: isJoin)) { (try? GossipReply.read($0, toJoin: isJoin)) != nil }
    }
    // Other messages end when their connection closes.
    guard let kind = bytes.first, (3...4).contains(kind) else { return }
    checkEnd(bytes, .ofRequest) { (try? GossipMessage.read($0)) != nil }
}

private func checkCodec(_ bytes: ArraySlice<UInt8>) {
    checkEnds(bytes)
    if let message = try? GossipMessage.read(bytes) {
        let written = message.bytes
        guard let again = try? GossipMessage.read(written[...]) else { fatalError("an encoded message is refused") }
        precondition(again.bytes == written, "encoding a message again changes it")
    }
    for isJoin in [true, false] {
        guard let reply = try? GossipReply.read(bytes, toJoin: isJoin) else { continue }
        let written = reply.bytes(toJoin: isJoin)
        guard let again = try? GossipReply.read(written[...], toJoin: isJoin) else {
            fatalError("an encoded message is refused")
        }
        precondition(again.bytes(toJoin: isJoin) == written, "encoding a reply again changes it")
    }
}

/// A node with an endpoint and a peer, and the view that it keeps up to date.
private struct Listener {
    private var node: Gossip
    private var view = ClusterView(localID: "node-a")
    private var now = Deadline(uptime: .milliseconds(1))

    init() {
        let settings = GossipSettings(
            peer: GossipPeer(id: "node-a", address: "127.0.0.1:28003"), proxyAddress: "127.0.0.1:28000",
            adminAddress: "127.0.0.1:28002",
            maxPacketSize: 1400, versionBase: 1000)
        node = Gossip(settings, random: SeededRandomGenerator(seed: 1), now: .distantPast)
        tell(.tick)
        tell(.listeners(endpoint: "web", 2))
        tell(.seeds(["127.0.0.1:28103"]))
    }

    /// Delivers the bytes in every way that a node can receive them, and lets time pass in between.
    mutating func hear(_ bytes: ArraySlice<UInt8>) {
        tell(.packet(bytes, from: "127.0.0.1:28103"))
        tell(.request(bytes))
        tell(.tick)
        tell(.joinReply(bytes, from: "127.0.0.1:28103"))
        now += .seconds(3)
        tell(.packet(bytes, from: "127.0.0.1:28103"))
        tell(.tick)
        now += .seconds(61)
        tell(.tick)
    }

    private mutating func tell(_ event: GossipEvent) {
        now += .milliseconds(1)
        for directive in node.handle(event, now: now) {
            switch directive {
            case .send(let message, _): precondition(message.bytes.count <= 1400, "a packet exceeds its maximum size")
            case .change(let change): view.apply(change)
            default: break
            }
        }
        precondition(node.nextTick > .distantPast && node.nodes.count <= 2049)
    }

    /// Checks that other nodes could not change this node's own state, and that the view shows their endpoints.
    func check() {
        precondition(
            view.node("node-a")?.endpoints == ["web": 2] && view.node("node-a")?.status == .active,
            "another node changed this node's own state")
        for state in node.nodes where state.peer.id != "node-a" {
            let entries = node.entries(state.peer.id) ?? []
            precondition(
                zip(entries, entries.dropFirst()).allSatisfy { $0.version < $1.version }, "entries out of order")
            guard let shown = view.node(state.peer.id) else { continue }
            let live = entries.filter { !$0.isDeleted && $0.key.hasPrefix("endpoint:") && (Int($0.value) ?? 0) > 0 }
                .filter { !UntrustedText.hasControlCharacter($0.key.utf8) }
            precondition(live.count == shown.endpoints.count, "the view has the wrong number of endpoints")
        }
    }
}
