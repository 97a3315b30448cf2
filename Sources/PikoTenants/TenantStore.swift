// SPDX-License-Identifier: MIT
// Keeps a `TenantRegistry` in sync with the shared table, and looks tenants up for the server. Any thread; a lock is
// held for one lookup or change.

import PikoCluster
import PikoControl
import PikoCore
import PikoTokens
import Synchronization

final class TenantStore: TenantSource {
    let tokens: TenantTokenStore
    private let table: NodeTable
    private let state = Mutex(TenantRegistry())
    private let onEvents: @Sendable ([ClusterEvent]) -> Void
    private let onNewTenants: @Sendable () -> Void
    private let recheckAccess: @Sendable () -> Void

    /// - Parameters:
    ///   - onNewTenants: called instead of `recheckAccess` for tenants that cannot have any connection yet.
    ///   - onEvents: called under the lock, so that events keep their order. Both must only post a message.
    init(
        _ table: NodeTable, tokens: TenantTokenStore, recheckAccess: @escaping @Sendable () -> Void,
        onNewTenants: @escaping @Sendable () -> Void, onEvents: @escaping @Sendable ([ClusterEvent]) -> Void
    ) {
        self.table = table
        self.tokens = tokens
        self.onEvents = onEvents
        self.onNewTenants = onNewTenants
        self.recheckAccess = recheckAccess
        // Load removals first, so that a removed tenant never appears to exist, even briefly.
        for entry in [TenantEntryKind.removal, .tenant, .connected] {
            table.watch(entry.kind) { [weak self] names in
                if self?.reloadEntries(of: entry, named: names) == true { self?.recheckAccess() }
            }
            _ = reloadEntries(of: entry, named: table.entries(of: entry.kind).map(\.name))
        }
    }

    func withRegistry<Value: Sendable>(_ body: (TenantRegistry) -> Value) -> Value { state.withLock { body($0) } }

    /// Applies changed entries to the registry. Returns whether open connections must be checked again.
    private func reloadEntries(of entry: TenantEntryKind, named names: [String]) -> Bool {
        state.withLock { ledger in
            var events: [ClusterEvent] = []
            var concernsAccess = false
            for name in names {
                let id = TenantRegistry.tenantID(inEntry: name)
                let old = ledger[id]
                ledger.apply(entry, name: name, value: table[entry.kind, name]?.value)
                let new = ledger[id]

                if old == nil, new?.generation == 0 {
                    onNewTenants()
                } else if old != new {
                    concernsAccess = true
                }

                guard old?.generation != new?.generation else { continue }
                if old != nil { events.append(.tenantRemoved(id)) }
                if new != nil { events.append(.tenantAdded(id)) }
            }

            if !events.isEmpty { onEvents(events) }
            return concernsAccess
        }
    }

    func tenantStatus(of id: String) -> TenantStatus { state.withLock { $0.tenantStatus(of: id) } }

    func tenantAgentDidConnect(_ id: String) {
        guard let tenant = withRegistry({ ledger in ledger[id].flatMap { ledger.hasConnected($0) ? nil : $0 } }) else {
            return
        }
        table.writeOrLog(TenantEntryKind.connected.kind, named: tenant.entryName, value: "1")
    }

    // MARK: Tokens

    func recordUse(of grant: TokenGrant, from address: String) {
        guard let tenant = withRegistry({ $0[grant.bearer.tenant ?? ""] }) else { return }
        tokens.recordUse(of: grant, by: tenant, from: address)
    }

    func hasRecord(ofToken id: String) -> Bool { tokens.withLedger { $0.hasRecord(ofToken: id) } }

    func voucher(for bearer: TokenIdentifiers, secrets: [String]) -> TokenVoucher? {
        let keys = secrets.map(VouchingKey.init)
        return tokens.withLedger { $0.voucher(for: bearer, keys: keys) }
    }

    func vouchingKeyID(ofToken id: String) -> String? {
        guard hasRecord(ofToken: id) else { return nil }
        let keys = tokens.makeContext().keys
        let records = tokens.withLedger { $0.records(ofToken: id, keys: keys) }
        return withRegistry { registry in records.first { registry[$0.tenant]?.generation == $0.generation }?.keyID }
    }
}

extension TenantEntryKind {
    /// TenantRegistry decodes the values, because their meaning depends on the name of the entry.
    var kind: TableKind<String> { TableKind(text: rawValue) }
}
