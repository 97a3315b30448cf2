// SPDX-License-Identifier: MIT
// Exchanges the shared table with peers, only over gossip's encrypted connections. `TableSyncState` decides which peer
// to query, and when. Gossip's loop only. A node without gossip keys has no exchange.

import PikoCore
import PikoEngine

/// Which peers have received a broadcast of urgent entries.
package struct BroadcastReceipt: Sendable {
    /// The ids of the peers that have confirmed the entries.
    package var confirmed: [String] = []
    /// The peers that did not respond. They read the entries when they are reachable again.
    package var silent: [String] = []
    /// The peers that share no table: Piko 0.9, older releases, or nodes without gossip keys.
    package var withoutTable: [String] = []
    /// Addresses of `cluster.join` that have timed out. Nodes that this one does not know may run there.
    package var timedOut: [String] = []

    /// The JSON fields that the admin API adds to the response to each write.
    package var fields: [(String, JSONValue)] {
        [("silent", .list(silent.map { .text($0) })), ("timed_out", .list(timedOut.map { .text($0) }))]
    }
}

/// This node's side of the exchange. Loop-confined.
final class TableExchange {
    /// Sends a message to a member and gets its answer; nil if there was none.
    typealias SendRequest = (_ message: [UInt8], _ member: String, _ completion: @escaping ([UInt8]?) -> Void) -> Void

    /// Contacts an address. `onReached` runs unless it times out.
    typealias ProbeAddress = (_ address: String, _ onReached: @escaping () -> Void) -> Void

    /// A shorter timeout that applies to seeds that have timed out before, so that a dead address does not delay every
    /// write.
    private static let repeatedTimeout: TimeAmount = .milliseconds(250)
    /// How long a broadcast waits for confirmations.
    private static let timeout: TimeAmount = .seconds(3)

    private let table: NodeTable
    private let loop: EventLoop
    private let call: SendRequest
    private let probe: ProbeAddress
    private var reading = TableSyncState()
    private var announced: TableRevision
    private var random: SeededRandomGenerator
    private var broadcasts: [UInt64: PendingBroadcast] = [:]
    private var lastBroadcast: UInt64 = 0

    /// The state of a broadcast that still waits for confirmations.
    private struct PendingBroadcast {
        var reach: BroadcastReceipt
        var waiting: Set<String>
        var seeds: Set<String>
        let timedOut: Set<String>
        let timer: Timer
        let completion: (BroadcastReceipt) -> Void
    }

    init(_ table: NodeTable, on loop: EventLoop, call: @escaping SendRequest, probe: @escaping ProbeAddress) {
        self.table = table
        self.loop = loop
        self.call = call
        self.probe = probe
        announced = table.revision
        var system = SystemRandomNumberGenerator()
        random = SeededRandomGenerator(seed: system.next())
    }

    func receive(_ change: ClusterChange) {
        switch change {
        case .table(let id, let mark): reading.updatePeer(id, revision: mark)
        case .removed(let id): reading.updatePeer(id, revision: nil)
        case .status(let id, let status): reading.updatePeer(id, isReachable: status != .unreachable)
        default: break
        }
    }

    /// Queries the peers that have unread changes. Called several times a second.
    /// - Returns: the revision to gossip.
    func pollPeers() -> TableRevision {
        sendDueQueries()
        // While an empty node copies a large table, each peer would read the incomplete copy back.
        if announced.changes > 0 || !reading.hasBacklog { announced = table.revision }
        return announced
    }

    private func sendDueQueries() {
        for query in reading.takeDueQueries(own: table.revision, now: loop.now, using: &random) {
            let message = TableQuery(run: query.run, after: query.after, isAccessOnly: query.isAccessOnly)
            call(message.bytes, query.member) { [unowned self] in receiveResponse($0, from: query.member) }
        }
    }

    func accessProgress(starting: Set<String>) -> StateTransfer.Progress {
        reading.accessProgress(own: table.revision, starting: starting)
    }

    var hasReadPeer: Bool { reading.hasSyncedWithAnyPeer(own: table.revision) }

    private func receiveResponse(_ answer: [UInt8]?, from member: String) {
        let part = answer.flatMap { TableDelta($0[...]) }
        if let part { table.merge(part.entries) }
        reading.finishQuery(to: member, delta: part, now: loop.now)
        if reading.hasBacklog { sendDueQueries() }
    }

    /// Returns the answer to another member's query; nil if the message is not a query.
    func respond(to message: [UInt8]) -> [UInt8]? { TableQuery(message[...]).map { table.respond(to: $0).bytes } }

    /// Sends entries to all members now. `completion` runs once, in a later loop turn, after at most 3 s.
    /// - Parameters:
    ///   - members: the ids of the other nodes.
    ///   - seeds: the addresses of `cluster.join` without a known member.
    ///   - timedOut: the seeds that have timed out before.
    func broadcast(
        _ entries: [TableEntry], to members: [String], seeds: [String], timedOut: [String],
        completion: @escaping (BroadcastReceipt) -> Void
    ) {
        lastBroadcast += 1
        let number = lastBroadcast
        let reached = members.filter { reading.revision(of: $0) != nil }
        let reach = BroadcastReceipt(withoutTable: members.filter { reading.revision(of: $0) == nil })

        let timer = Timer(on: loop) { [unowned self] in finishBroadcast(number) }
        broadcasts[number] = PendingBroadcast(
            reach: reach, waiting: Set(reached), seeds: Set(seeds), timedOut: Set(timedOut), timer: timer,
            completion: completion)
        timer.arm(Self.timeout)
        finishEarlyIfAllResponded(broadcast: number)

        for member in reached {
            // `after: .max` asks for no entries in return.
            let query = TableQuery(run: reading.revision(of: member)?.run ?? 0, after: .max, entries: entries)
            call(query.bytes, member) { [unowned self] answer in
                guard answer != nil, broadcasts[number]?.waiting.remove(member) != nil else { return }
                broadcasts[number]?.reach.confirmed.append(member)
                finishEarlyIfAllResponded(broadcast: number)
            }
        }

        for seed in seeds {
            probe(seed) { [unowned self] in
                broadcasts[number]?.seeds.remove(seed)
                finishEarlyIfAllResponded(broadcast: number)
            }
        }
    }

    private func finishEarlyIfAllResponded(broadcast number: UInt64) {
        guard let broadcast = broadcasts[number], broadcast.waiting.isEmpty,
            broadcast.seeds.isSubset(of: broadcast.timedOut)
        else { return }
        broadcast.timer.arm(broadcast.seeds.isEmpty ? .zero : Self.repeatedTimeout)
    }

    private func finishBroadcast(_ number: UInt64) {
        guard var broadcast = broadcasts.removeValue(forKey: number) else { return }
        broadcast.reach.silent = broadcast.waiting.sorted()
        broadcast.reach.timedOut = broadcast.seeds.sorted()
        broadcast.reach.confirmed.sort()
        broadcast.completion(broadcast.reach)
    }
}
