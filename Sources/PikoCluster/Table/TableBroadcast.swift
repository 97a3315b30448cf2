// SPDX-License-Identifier: MIT
// Writes urgent entries of the shared table and sends them to all peers at once, without waiting for periodic gossip.
// It completes when the disk and the peers have confirmed them. Lives on gossip's loop, and keeps itself alive.

import PikoCore
import PikoEngine

package final class TableBroadcast {
    package struct DeliveryReport: Sendable {
        package var reach: BroadcastReceipt
        /// Why the entries could not be saved to the disk.
        package var failure: String?
        /// The versions of the entries.
        package var versions: [UInt64] = []

        package init(reach: BroadcastReceipt) { self.reach = reach }
    }

    package enum WriteResult: Sendable {
        case written(DeliveryReport)
        case failed(TableWriteError)
        /// Nothing was written, because the node does not share its table with its peers.
        case notShared
    }

    private let completion: (WriteResult) -> Void
    private var outcome = DeliveryReport(reach: BroadcastReceipt())
    private var unsaved: Int = 0
    /// Runs while the disk is awaited. Each saved entry restarts it.
    private var diskTimer: Timer?
    private var isBroadcast: Bool = false
    /// Keeps this object alive until it is done.
    private var mail: LoopBound<TableBroadcast>?

    private init(completion: @escaping (WriteResult) -> Void) { self.completion = completion }

    /// Writes the entries and sends them to all peers. Call it on `loop`; `completion` runs there once, in a later
    /// turn.
    package static func write<Value>(
        _ kind: TableKind<Value>, entries: [(name: String, value: Value?)], to table: NodeTable,
        gossip: LoopBound<GossipShell>, from loop: EventLoop, completion: @escaping (WriteResult) -> Void
    ) {
        let texts = entries.map { (name: $0.name, value: kind.encoded($0.value)) }
        let kindName = kind.name
        let waiting = LoopBound<(WriteResult) -> Void>(on: loop)
        waiting.value = completion
        // `postOnce` also releases the completion on `loop`. The completion holds the client's connection, which must
        // not be freed on gossip's loop.
        let finish: @Sendable (WriteResult) -> Void = { end in waiting.postOnce { $0(end) } }

        gossip.loop.post {
            guard let shell = gossip.value, shell.sharesTable else { return finish(.notShared) }
            TableBroadcast(completion: finish).writeAndBroadcast(kindName, texts: texts, table: table, gossip: shell)
        }
    }

    /// Sends the entries that were written since `mark`. Call it on `loop`; `completion` runs there in a later turn.
    package static func send(
        changesOf table: NodeTable, since mark: TableRevision, gossip: LoopBound<GossipShell>, from loop: EventLoop,
        completion: @escaping (BroadcastReceipt) -> Void
    ) {
        let entries = table.respond(to: TableQuery(run: mark.run, after: mark.changes)).entries
        let waiting = LoopBound<(BroadcastReceipt) -> Void>(on: loop)
        waiting.value = completion
        let finish: @Sendable (BroadcastReceipt) -> Void = { reach in waiting.postOnce { $0(reach) } }
        gossip.loop.post {
            guard let shell = gossip.value else { return finish(BroadcastReceipt()) }
            shell.broadcast(entries, completion: finish)
        }
    }

    private func writeAndBroadcast(
        _ kind: String, texts: [(name: String, value: String)], table: NodeTable, gossip shell: GossipShell
    ) {
        let mail = LoopBound<TableBroadcast>(on: shell.loop)
        mail.value = self
        self.mail = mail
        unsaved = texts.count
        diskTimer = texts.isEmpty ? nil : Timer(on: shell.loop) { [unowned self] in diskDidTimeOut() }
        diskTimer?.arm(TableDiskWriter.writeTimeout)

        var entries: [TableEntry] = []
        do throws(TableWriteError) {
            for (name, value) in texts {
                let entry = try table.write(kind, named: name, value: value) { failure in
                    mail.post { $0.didSave(failure: failure) }
                }
                outcome.versions.append(entry.version)
                entries.append(entry)
            }

            shell.broadcast(entries) { [self] in
                outcome.reach = $0
                isBroadcast = true
                finishIfDone()
            }
        } catch {
            finish(.failed(error))
        }
    }

    private func didSave(failure: String?) {
        assert(unsaved > 0, "an entry was saved twice")
        unsaved -= 1
        outcome.failure = outcome.failure ?? failure
        if unsaved == 0 { diskTimer = nil }
        diskTimer?.arm(TableDiskWriter.writeTimeout)
        finishIfDone()
    }

    private func diskDidTimeOut() {
        outcome.failure = outcome.failure ?? TableDiskWriter.timeoutFault
        diskTimer = nil
        finishIfDone()
    }

    private func finishIfDone() {
        if isBroadcast, diskTimer == nil { finish(.written(outcome)) }
    }

    private func finish(_ end: WriteResult) {
        guard mail != nil else { return }
        diskTimer = nil
        mail?.value = nil
        mail = nil
        completion(end)
    }
}
