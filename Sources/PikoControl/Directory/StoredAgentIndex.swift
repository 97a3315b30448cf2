// SPDX-License-Identifier: MIT
// Finds the stored rows of a tenant, endpoint or process without a scan of the shared table. Any thread; a lock is held
// for one lookup or change.

import PikoCluster
import PikoCore
import PikoDirectory
import Synchronization

final class StoredAgentIndex: Sendable {
    /// One version of an entry. Decoding all rows could take seconds, so each is decoded once, when it is first needed.
    private final class Row: Sendable {
        let endpoint: String
        let name: AgentFingerprint
        let process: String?
        /// Empty until the entry is decoded. An array keeps such a row small.
        let decoded = Mutex<[FleetAgent]>([])

        init(entry: String, process: String?) {
            let parts = entry.utf8.split(separator: UInt8(ascii: "\n"), maxSplits: 1, omittingEmptySubsequences: false)
            endpoint = String(Substring(parts[0]))
            name = AgentFingerprint(name: String(Substring(parts[parts.count - 1])))
            self.process = process
        }
    }

    private struct State {
        var rows: [String: Row] = [:]
        /// The names of the entries, by the id of the tenant that would own their endpoint.
        var byTenant: [String: Set<String>] = [:]
        var byEndpoint: [String: Set<String>] = [:]
        var byProcess: [String: Set<String>] = [:]
        /// The entries that had no agent at this revision of `agentJournal`, or were written since.
        var mayBeOffline: Set<String> = []
        var revision: UInt64?
    }

    private let table: NodeTable
    private let state = Mutex(State())

    /// The same entries as `StoredAgents.kind`, but only their process id.
    private static let processKind = TableKind<String>("agents", encode: { $0 }, decode: { parseProcess(in: $0) })

    private static func parseProcess(in json: String) -> String? {
        // `storedJSON` ends with this field. The generic search of the standard library takes 100 µs for a row.
        let key = Array(#""agent_id":""#.utf8)
        let bytes = Array(json.utf8)
        guard let start = bytes.indices.last(where: { bytes[$0] == key[0] && bytes[$0...].starts(with: key) }) else {
            return nil
        }
        return String(decoding: bytes[(start + key.count)...].prefix { $0 != key[0] }, as: UTF8.self)
    }

    init(_ table: NodeTable) {
        self.table = table
        table.watch(StoredAgents.kind) { [weak self] in self?.reindex($0) }
        reindex(table.entries(of: StoredAgents.kind).map(\.name))
    }

    /// - Parameter id: a tenant of the shared table.
    func entryNames(ofTenant id: String) -> Set<String> { state.withLock { $0.byTenant[id] ?? [] } }
    func entryNames(ofEndpoint name: String) -> Set<String> { state.withLock { $0.byEndpoint[name] ?? [] } }
    func entryNames(ofProcess id: String) -> Set<String> { state.withLock { $0.byProcess[id] ?? [] } }
    var entryNames: [String] { Array(state.withLock { $0.rows }.keys) }

    /// The entries for whose endpoint and name no node announces an agent. It visits only the entries that may have
    /// changed since the last call, and those that were offline then. Call it from one queue only.
    func entryNames(offlineIn directory: EndpointDirectory) -> Set<String> {
        let rows = state.withLock { state -> [(key: String, value: Row)] in
            let changed = directory.agentJournal.changes(since: state.revision)
            state.revision = directory.agentJournal.revision
            var names = exchange(&state.mayBeOffline, with: [])
            guard let changed else { return Array(state.rows) }

            for endpoint in changed { names.formUnion(state.byEndpoint[endpoint] ?? []) }
            return names.compactMap { name in state.rows[name].map { (key: name, value: $0) } }
        }

        let offline = Set(rows.compactMap { directory.hasAgent(named: $1.name, at: $1.endpoint) ? nil : $0 })
        state.withLock { $0.mayBeOffline.formUnion(offline) }
        return offline
    }

    func agent(inEntry name: String) -> FleetAgent? {
        state.withLock { $0.rows[name] }?.decoded.withLock { decoded in
            if decoded.isEmpty, let row = table[StoredAgents.kind, name]?.value { decoded = [row.fleetPart] }
            return decoded.first
        }
    }

    /// The name with which this process has had a tunnel, even before the node restarted.
    func agentName(ofProcess id: String) -> String? {
        state.withLock { $0.byProcess[id]?.first }.flatMap { table[StoredAgents.kind, $0]?.value?.name }
    }

    private func reindex(_ changed: [String]) {
        for name in changed {
            state.withLock { state in
                if let old = state.rows.removeValue(forKey: name) {
                    state.byTenant.remove(name, from: TenantID.candidateOwner(ofEndpoint: old.endpoint))
                    state.mayBeOffline.remove(name)
                    state.byEndpoint.remove(name, from: old.endpoint)
                    if let process = old.process { state.byProcess.remove(name, from: process) }
                }

                guard let entry = table[Self.processKind, name] else { return }
                let row = Row(entry: name, process: entry.value)
                state.rows[name] = row
                if state.revision != nil { state.mayBeOffline.insert(name) }
                state.byTenant[TenantID.candidateOwner(ofEndpoint: row.endpoint), default: []].insert(name)
                state.byEndpoint[row.endpoint, default: []].insert(name)
                if let process = row.process { state.byProcess[process, default: []].insert(name) }
            }
        }
    }
}
