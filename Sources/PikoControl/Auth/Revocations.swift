// SPDX-License-Identifier: MIT
// Reads revocations and SSO logouts from the shared table, for `Permissions`. Any thread.

import PikoCluster
import PikoCore
import PikoRuntime
import Synchronization

/// An index of the revoked names and of the users who have logged out.
package final class Revocations: RevocationLookup, LogoutStore {
    package static let kind = TableKind(json: TableEntry.revocations)
    static let logouts = TableKind<WallTime>(
        "logout", encode: { String($0.unixMilliseconds) }, decode: { UInt64($0).map { WallTime(unixMilliseconds: $0) } }
    )
    /// What to assume if an entry's file is damaged: a revocation stays in force, and a logout ends all earlier logins
    /// of the user.
    static let failClosed = [
        FailClosedTableKind(kind, message: "a lock-out cannot be read: whoever it names stays locked out") { start in
            let order: JSONValue = .object([
                ("since", .text(ISO8601.format(start))), ("by", .text("a file that cannot be read")),
                ("from", .text("")),
            ])
            return (order, .distantFuture)
        },
        FailClosedTableKind(logouts, message: "a logout cannot be read: this person has to log in again") { start in
            (start, start + LoginToken.lifetime)
        },
    ]

    let tenants = TenantDirectory()
    private let table: NodeTable
    private let changes = Atomic<UInt64>(1)
    /// For each name, the versions of its revocation entries. A name has several if it was spelled in several ways.
    private let revoked = Mutex<[PrincipalName: [String: UInt64]]>([:])
    /// Lets requests skip the lock while there are no revocations.
    private let hasRevocations = Atomic<Bool>(false)

    init(_ table: NodeTable) {
        self.table = table
        table.watch(Self.kind) { [weak self] in
            self?.reloadEntries(named: $0)
            self?.changes.add(1, ordering: .sequentiallyConsistent)
        }
        table.watch(Self.logouts) { [weak self] _ in self?.changes.add(1, ordering: .sequentiallyConsistent) }
        reloadEntries(named: table.entries(of: Self.kind).map(\.name))
    }

    private func reloadEntries(named names: [String]) {
        revoked.withLock { revoked in
            for name in names {
                let key = PrincipalName(name)
                revoked[key, default: [:]][name] = table.version(of: Self.kind, named: name)
                if revoked[key]?.isEmpty == true { revoked[key] = nil }
            }
            hasRevocations.store(!revoked.isEmpty || table.hasUnreadableEntries, ordering: .sequentiallyConsistent)
        }
    }

    /// A counter that increases with each revocation, restore and logout.
    var version: UInt64 { changes.load(ordering: .acquiring) }

    // MARK: Revocations

    package func isRevoked(_ names: [PrincipalName]) -> Bool { revocationVersion(of: names) != nil }

    /// The newest version among the revocations of these names; nil if none is revoked.
    func revocationVersion(of names: [PrincipalName]) -> UInt64? {
        guard hasRevocations.load(ordering: .relaxed) else { return nil }
        let known = revoked.withLock { revoked in names.compactMap { revoked[$0]?.values.max() }.max() }
        if known != nil || !table.hasUnreadableEntries { return known }
        // An unreadable entry is not in the index, and is found by its exact spelling only.
        let spellings = names.flatMap { [$0.spelling, $0.text] }
        return spellings.compactMap { table[Self.kind, $0]?.version }.first
    }

    /// The names of the entries that revoke this name, in each spelling.
    func entryNames(revoking name: String) -> [String] {
        revoked.withLock { ($0[PrincipalName(name)] ?? [:]).keys.sorted() }
    }

    // MARK: Tenants

    package func status(ofTenant id: String) -> TenantStatus { tenants.tenantStatus(of: id) }

    /// Whether an operator has revoked the agent or removed its tenant. Such an agent is expected to be offline, so no
    /// problem is reported for it.
    func isRevokedOrTenantRemoved(_ names: [PrincipalName]) -> Bool {
        isRevoked(names) || names.contains { tenants.isRemoved($0.text) }
    }

    // MARK: Logouts

    package func hasLoggedOut(_ identity: SSOIdentity) -> Bool { identity.start <= lastLogout(of: identity.subject) }

    /// When a user last logged out; `.epoch` for never.
    package func lastLogout(of subject: String) -> WallTime { table[Self.logouts, subject]?.value ?? .epoch }

    /// Only `ClusterLogouts` knows the nodes' disks.
    package var storageFault: String? { nil }

    /// Ends all of a user's logins that began at or before `time`.
    /// - Parameter end: when the last of these logins expires anyway.
    package func logOut(_ subject: String, at time: WallTime, until end: WallTime) throws(TableWriteError) {
        try table.write(Self.logouts, named: subject, value: time, end: end)
    }
}
