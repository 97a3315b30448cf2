// SPDX-License-Identifier: MIT
// Finds the stored rows of one tenant or process without a scan of the shared table. Any thread; a lock is held for one
// lookup or change.

import PikoCluster
import PikoCore
import PikoDirectory
import Synchronization

final class StoredAgentIndex: Sendable {
    private let table: NodeTable
    /// The names of the entries, by the id of the tenant that would own their endpoint.
    private let names = Mutex<[String: Set<String>]>([:])
    private let processes = Mutex<(byEntry: [String: String], entries: [String: Set<String>])>(([:], [:]))

    /// The same entries as `StoredAgents.kind`, but only their process id. Decoding all rows could take seconds.
    private static let processKind = TableKind<String>("agents", encode: { $0 }, decode: { parseProcess(in: $0) })

    private static func parseProcess(in json: String) -> String? {
        guard let key = json.utf8.firstRange(of: #""agent_id":""#.utf8) else { return nil }
        return String(decoding: json.utf8[key.upperBound...].prefix { $0 != UInt8(ascii: "\"") }, as: UTF8.self)
    }

    init(_ table: NodeTable) {
        self.table = table
        table.watch(StoredAgents.kind) { [weak self] in self?.reindex($0) }
        reindex(table.entries(of: StoredAgents.kind).map(\.name))
    }

    /// - Parameter id: a tenant of the shared table.
    func entryNames(ofTenant id: String) -> Set<String> { names.withLock { $0[id] ?? [] } }

    /// The name with which this process has had a tunnel, even before the node restarted.
    func agentName(ofProcess id: String) -> String? {
        let entry = processes.withLock { $0.entries[id]?.first }
        return entry.flatMap { table[StoredAgents.kind, $0]?.value?.name }
    }

    private func reindex(_ changed: [String]) {
        for name in changed {
            processes.withLock { processes in
                if let old = processes.byEntry.removeValue(forKey: name) { processes.entries.remove(name, from: old) }
                guard let process = table[Self.processKind, name]?.value else { return }
                processes.byEntry[name] = process
                processes.entries[process, default: []].insert(name)
            }

            let id = TenantID.candidateOwner(ofEndpoint: String(name.prefix { $0 != "\n" }))
            names.withLock { names in
                if table.version(of: StoredAgents.kind, named: name) != nil {
                    names[id, default: []].insert(name)
                } else {
                    names.remove(name, from: id)
                }
            }
        }
    }
}
