// SPDX-License-Identifier: MIT
// The tenants that this node knows: those of `upstream.tenants`, and those that a feature supplies. Any thread; a lock
// is held for one lookup.

import PikoCore
import PikoTokens
import Synchronization

/// The hook for tenants that are not in the configuration. Any thread.
package protocol TenantSource: AnyObject, Sendable {
    /// The tenant's status: `unknown`, `removed` or `stored`.
    func tenantStatus(of id: String) -> TenantStatus
    /// An agent with a token of this tenant has opened a tunnel.
    func tenantAgentDidConnect(_ id: String)
    /// A tunnel is open with this token. Called when it opens, and then once a minute.
    func recordUse(of grant: TokenGrant, from address: String)
    /// The fingerprint of the first secret that vouches for a token of an existing tenant; nil if none does.
    func vouchingKeyID(ofToken id: String) -> String?
    /// As in `TokenVoucherSource`.
    func hasRecord(ofToken id: String) -> Bool
    func voucher(for bearer: TokenIdentifiers, secrets: [String]) -> TokenVoucher?
}

final class TenantDirectory: TokenVoucherSource {
    private struct State {
        var configured = TenantEndpointPatterns([])
        var limits: [String: TenantLimits] = [:]
        var source: (any TenantSource)?
    }

    private let state = Mutex(State())
    private let isTableRead = Atomic(false)
    /// Whether the node has reached no peer yet, so that tenants may exist that it does not know.
    let isIsolated = Atomic(false)

    func setConfiguredTenants(_ tenants: [TenantConfiguration]) {
        let names = TenantEndpointPatterns(tenants)
        let limits = Dictionary(tenants.map { ($0.id, $0.limits) }) { first, _ in first }
        state.withLock { state in
            state.configured = names
            state.limits = limits
        }
    }

    func setSource(_ source: (any TenantSource)?) { state.withLock { $0.source = source } }

    /// Whether this node knows all tenants, so that an unknown tenant does not exist.
    var isComplete: Bool { hasReadTable && !isIsolated.load(ordering: .sequentiallyConsistent) }
    var hasReadTable: Bool { isTableRead.load(ordering: .acquiring) }
    func didReadTable() { isTableRead.store(true, ordering: .releasing) }

    func tenantStatus(of id: String) -> TenantStatus {
        // Read this flag before the lookup, so that a tenant that arrives in between is not reported as unknown.
        let isComplete = isComplete
        let (configured, source) = state.withLock { ($0.configured.contains(id) ? $0.configured : nil, $0.source) }
        if let configured { return .configured(configured) }
        let standing = source?.tenantStatus(of: id) ?? .unknown
        if case .unknown = standing, !isComplete, source != nil { return .unread }
        return standing
    }

    func isInSharedTable(_ id: String) -> Bool { if case .stored = tenantStatus(of: id) { true } else { false } }
    func isRemoved(_ id: String) -> Bool { if case .removed = tenantStatus(of: id) { true } else { false } }

    /// Whether the tenant was removed after this time, even if its id was added again.
    func wasRemoved(_ id: String, after time: @autoclosure () -> WallTime) -> Bool {
        switch tenantStatus(of: id) {
        case .removed: true
        case .stored(let epoch, _): epoch.notBefore > .epoch && time() < epoch.notBefore
        case .unknown, .unread, .configured: false
        }
    }

    func isOfRemovedTenant(_ stored: TunnelStatusRow) -> Bool {
        stored.tenant.map { wasRemoved($0, after: stored.fleetPart.since) } ?? false
    }

    /// The tenant of the shared table that a revocation of `ID` or `tenant:ID` applies to.
    func tenantID(forRevocationName name: String) -> String? {
        let text = PrincipalName(name).text
        let prefix = TokenIdentifiers.revocationName(ofTenant: "")
        let id = text.hasPrefix(prefix) ? String(text.dropFirst(prefix.count)) : text
        return isInSharedTable(id) ? id : nil
    }

    /// The tenant of the shared table that owns an endpoint.
    func sharedTableTenant(owning endpoint: String) -> String? {
        let id = TenantID.candidateOwner(ofEndpoint: endpoint)
        return isInSharedTable(id) ? id : nil
    }

    /// The tenant that owns an endpoint, from the shared table or from the configuration.
    func tenant(owning endpoint: String) -> String? {
        sharedTableTenant(owning: endpoint) ?? state.withLock { $0.configured }.owner(of: endpoint)
    }

    func limits(of id: String) -> TenantLimits {
        if case .stored(_, let limits) = tenantStatus(of: id) { return limits }
        return state.withLock { $0.limits[id] } ?? TenantLimits()
    }

    func tenantAgentDidConnect(_ id: String) { source?.tenantAgentDidConnect(id) }

    // MARK: Tokens

    private var source: (any TenantSource)? { state.withLock { $0.source } }

    func recordToken(of agent: AgentHandshake) {
        guard let grant = agent.grant, grant.bearer.digest != nil else { return }
        source?.recordUse(of: grant, from: agent.client.text)
    }

    func vouchingKeyID(ofToken id: String) -> String? { source?.vouchingKeyID(ofToken: id) }
    func isRecordedToken(_ name: String) -> Bool { vouchingKeyID(ofToken: PrincipalName(name).text) != nil }
    func hasRecord(ofToken id: String) -> Bool { source?.hasRecord(ofToken: id) ?? false }

    func voucher(for bearer: TokenIdentifiers, secrets: [String]) -> TokenVoucher? {
        source?.voucher(for: bearer, secrets: secrets)
    }
}
