// SPDX-License-Identifier: MIT
// The records of tenants' tokens, and the decisions about them. A plain value; the caller passes keys and time in.

import PikoCore
import PikoDirectory
import PikoTokens

/// A customer's token must be able to outlive the secret that has signed it, while that secret loses all its power.
///
/// The table cannot be trusted for that: the holder of any configured secret can write to it by gossip. So each record
/// has a message authentication code, and counts only while the secret of that code is configured. A token's first
/// record is made with the secret that has signed the token, and so permits nothing that the signature does not.
/// `keep` copies the records that count to the new secret. That is the only way from one secret to the next, and only
/// an operator takes it. What the old secret has written and was not kept ends with its line, and is ignored in all
/// later rotations.
///
/// A record replaces the signature and nothing else: `TokenRules` and `Permissions` still check the token's own claims.
struct TenantTokenLedger: Sendable {
    /// What the decisions depend on, besides the records.
    struct Context {
        /// The first one signs.
        let keys: [VouchingKey]
        let now: WallTime
        let isRevoked: (_ tokenID: String) -> Bool
    }

    enum UseAction: Equatable {
        case none
        case write(TenantTokenRecord, displacing: TenantTokenRecord?)
        case reportLimit
    }

    static let maxTokens: Int = FixedLimit.tenantTokens.value
    private static let refreshInterval: TimeAmount = .days(1)
    /// A token counts as in use for this long after its last tunnel, because its agent may only be switched off.
    private static let idleTime: TimeAmount = .days(7)

    /// By the name of the entry. They are not verified yet.
    private var records: [String: TenantTokenRecord] = [:]
    private var namesByToken: [String: Set<String>] = [:]
    private var namesByTenant: [String: Set<String>] = [:]

    /// - Parameter record: nil if the entry was removed.
    mutating func apply(name: String, record: TenantTokenRecord?) {
        if let old = records.removeValue(forKey: name) {
            namesByToken.remove(name, from: old.id)
            namesByTenant.remove(name, from: old.tenant)
        }

        guard let record, record.entryName == name else { return }
        records[name] = record
        namesByToken[record.id, default: []].insert(name)
        namesByTenant[record.tenant, default: []].insert(name)
    }

    // MARK: Lookups

    func hasRecord(ofToken id: String) -> Bool { namesByToken[id] != nil }

    /// The records that count, in the order of the keys.
    private func verified(_ names: Set<String>?, keys: [VouchingKey]) -> [TenantTokenRecord] {
        let all = (names ?? []).compactMap { records[$0] }
        return keys.flatMap { key in all.filter { $0.isVouched(by: key) } }
    }

    func records(ofToken id: String, keys: [VouchingKey]) -> [TenantTokenRecord] {
        verified(namesByToken[id], keys: keys)
    }

    /// The record must also have the token's tenant and id: the operator has seen those when it was kept.
    private func records(of bearer: TokenIdentifiers, keys: [VouchingKey]) -> [TenantTokenRecord] {
        records(ofToken: bearer.tokenID, keys: keys).filter { $0.digest == bearer.digest && $0.tenant == bearer.tenant }
    }

    func voucher(for bearer: TokenIdentifiers, keys: [VouchingKey]) -> TokenVoucher? {
        let latest = records(of: bearer, keys: keys).max { $0.generation < $1.generation }
        return latest.map { TokenVoucher(keyID: $0.keyID, generation: $0.generation) }
    }

    /// The tenant's unexpired tokens, oldest first, each with the record of the first key that has one.
    func tokens(of tenant: Tenant, in context: Context) -> [TenantTokenRecord] {
        var digests: Set<String> = []
        return verified(namesByTenant[tenant.id], keys: context.keys).filter {
            $0.generation == tenant.generation && context.now < $0.expiry && digests.insert($0.digest).inserted
        }.sorted { ($0.firstSeen, $0.id) < ($1.firstSeen, $1.id) }
    }

    // MARK: Decisions

    /// Decides what to record about a verified token that has an open tunnel.
    /// - Parameter isKnownFull: skips the search for room, which verifies all records of the tenant.
    func use(_ grant: TokenGrant, of tenant: Tenant, from address: String, isKnownFull: Bool, in context: Context)
        -> UseAction
    {
        let bearer = grant.bearer
        let now = context.now.rounded(.down)
        assert(bearer.tenant == tenant.id)
        guard let digest = bearer.digest, let key = context.keys.first(where: { $0.id == bearer.signer }),
            bearer.generation ?? tenant.generation >= tenant.generation, context.now < grant.end
        else { return .none }

        let own = records(of: bearer, keys: context.keys).filter { $0.generation == tenant.generation }
        if own.contains(where: { $0.isKept && $0.keyID == key.id }) { return .none }
        // Only the same key may make a record again. Another key's record would otherwise gain this one's trust.
        if var record = own.first(where: { $0.keyID == key.id }) {
            guard now - record.lastSeen >= Self.refreshInterval else { return .none }
            record.lastSeen = now
            return .write(record.vouched(by: key), displacing: nil)
        }
        guard !isKnownFull else { return .reportLimit }

        let record = TenantTokenRecord(
            tenant: tenant.id, generation: tenant.generation, digest: digest, id: bearer.tokenID, firstSeen: now,
            address: address, lastSeen: now, expiry: grant.end.rounded(.up)
        ).vouched(by: key)

        // Revoking a kept token frees its place. Its record stays, because the revocation may be undone.
        let others = tokens(of: tenant, in: context).filter { !($0.isKept && context.isRevoked($0.id)) }
        guard others.count >= Self.maxTokens else { return .write(record, displacing: nil) }

        let unused = others.filter { !$0.isKept && (context.isRevoked($0.id) || now - $0.lastSeen > Self.idleTime) }
        guard let oldest = unused.min(by: { $0.lastSeen < $1.lastSeen }) else { return .reportLimit }
        return .write(record, displacing: oldest)
    }

    struct KeepPlan: Sendable {
        /// The records to write. Those of an earlier run are included, because a peer may have missed them.
        var kept: [TenantTokenRecord] = []
        /// The number of tokens that the first key has signed.
        var current: Int = 0
        /// Why a tenant may be cut off when the old secret is removed, by its id.
        var uncovered: [String: String] = [:]
    }

    /// Lets the first key vouch for the tokens of the other keys. A suspended tenant's tokens are kept too.
    func keep(_ tenants: [Tenant], firstSeenBefore limit: WallTime, in context: Context) -> KeepPlan {
        var plan = KeepPlan()
        guard let key = context.keys.first else { return plan }

        for tenant in tenants.sorted(by: { $0.id < $1.id }) {
            let tokens = tokens(of: tenant, in: context).filter { !context.isRevoked($0.id) }
            if tokens.isEmpty { plan.uncovered[tenant.id] = "no recorded token: issue one with `tenant add`" }

            for var record in tokens {
                if record.keyID == key.id, !record.isKept {
                    plan.current += 1
                } else if record.keyID == key.id || record.firstSeen < limit {
                    record.isKept = true
                    plan.kept.append(record.vouched(by: key))
                } else {
                    plan.uncovered[tenant.id] = "\(record.id) was first seen too late"
                }
            }
        }
        return plan
    }
}
