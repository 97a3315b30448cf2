// SPDX-License-Identifier: MIT
// Keeps a `TenantTokenLedger` in sync with the shared table, and writes its records. Any thread.

import PikoCluster
import PikoControl
import PikoCore
import PikoEngine
import PikoRuntime
import Synchronization

final class TenantTokenStore: Sendable {
    /// How long a tenant counts as full. A tenant with thousands of tokens would otherwise cause as many searches.
    private static let fullTime: TimeAmount = .seconds(1)

    private let node: any AdmissionContext
    private let table: NodeTable
    private let ledger: Mutex<TenantTokenLedger> = Mutex(TenantTokenLedger())
    /// The tenants at their limit. The lock is held from a decision to its write, so that loops keep the limit.
    private let fullUntil: Mutex<[String: Deadline]> = Mutex([:])

    init(node: any AdmissionContext) {
        self.node = node
        table = node.table
        table.watch(TenantTokenRecord.kind) { [weak self] in self?.reloadEntries(named: $0) }
        reloadEntries(named: table.entries(of: TenantTokenRecord.kind).map(\.name))
    }

    private func reloadEntries(named names: [String]) {
        for name in names {
            ledger.withLock { $0.apply(name: name, record: table[TenantTokenRecord.kind, name]?.value) }
        }
    }

    func withLedger<Value: Sendable>(_ body: (TenantTokenLedger) -> Value) -> Value { ledger.withLock { body($0) } }

    /// - Parameter secrets: nil for the configured ones.
    func makeContext(secrets: [String]? = nil) -> TenantTokenLedger.Context {
        let keys = (secrets ?? node.configuration.upstream.auth.secrets).map(VouchingKey.init)
        return TenantTokenLedger.Context(keys: keys, now: .now, isRevoked: node.isRevoked)
    }

    func recordUse(of grant: TokenGrant, by tenant: Tenant, from address: String) {
        let context = makeContext()
        fullUntil.withLock { fullUntil in
            let isFull = Deadline.now < fullUntil[tenant.id] ?? .distantPast
            switch withLedger({ $0.use(grant, of: tenant, from: address, isKnownFull: isFull, in: context) }) {
            case .none: break
            case .write(let record, let displaced): write(record, displacing: displaced)
            case .reportLimit:
                if !isFull { fullUntil[tenant.id] = Deadline.now + Self.fullTime }
                table.log.recordLimitReached(.tenantTokens) { $0.add("tenant_id", tenant.id) }
            }
        }
    }

    private func write(_ record: TenantTokenRecord, displacing displaced: TenantTokenRecord?) {
        let kind = TenantTokenRecord.kind
        table.writeBatchOrLog(of: kind) {
            try table.chargeOwnerQuota(kind, named: record.entryName, for: FairShareOwner(tenant: record.tenant))
            if let displaced { try table.write(kind, named: displaced.entryName, value: nil, end: .epoch) }
            try table.write(kind, named: record.entryName, value: record, end: record.expiry)
        }
    }
}
