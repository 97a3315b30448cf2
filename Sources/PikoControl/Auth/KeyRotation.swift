// SPDX-License-Identifier: MIT
// Key rotation across the cluster: when a new key signs, and which devices still need an old one. Any thread.

import PikoCore
import PikoTokens

extension ServerNode {
    /// Includes unreachable peers, which return with the keys that they had.
    var agreement: NodeAgreement {
        let peers = cluster.nodes.filter { $0.id != id && $0.status != .left }
        return NodeAgreement(
            own: tokens.signing.fingerprints, age: tokens.signing.age,
            peers: peers.map { problems.facts(of: [$0.id]).first })
    }

    /// The tenant's first secret if all nodes sign with it; otherwise nil.
    func agreedSecret(of tenant: String) -> String? {
        let upstream = configuration.upstream
        // Tenants of the shared table use `upstream.auth`.
        let section = upstream.tenants.contains { $0.id == tenant } ? tenant : ""
        return upstream.auth(of: tenant).secrets.first.flatMap {
            agreement.allSign(with: SigningKeys.id(of: $0, tenant: section)) ? $0 : nil
        }
    }

    /// Whether a device must exchange its token for one of the new key before it gets a tunnel.
    func demandsRenewal(of bearer: TokenBearer, tenant: String) -> Bool {
        guard let signer = bearer.signer, configuration.upstream.auth(of: tenant).secrets.count > 1,
            let secret = agreedSecret(of: tenant), SigningKeys.id(of: secret) != signer
        else { return false }
        return tokens.signing.demandsRenewal(of: bearer.tokenID)
    }

    /// Whether the records of devices outlive a restart, and reach all nodes.
    private var keepsRecords: Bool {
        table.isKept && table.diskFault == nil && (otherNodes.isEmpty || !configuration.cluster.gossip.keys.isEmpty)
    }

    /// Marks the agents that the removal of an old key would lock out.
    func markingOldKeys(_ rows: [AgentRow]) -> [AgentRow] {
        let upstream = configuration.upstream
        let sections = [("", upstream.auth)] + upstream.tenants.map { ($0.id, $0.auth) }
        let ids = Dictionary(sections.map { ($0.0, $0.1.secrets.map { SigningKeys.id(of: $0) }) }) { first, _ in first }
        let keepsRecords = keepsRecords
        var recorded: [String: [String: Bool]] = [:]
        return rows.map { row in
            var row = row
            let tenant = row.tenant ?? ""
            guard let name = row.name, let keys = ids[tenant] ?? ids[""], let first = keys.first else { return row }
            // An older node does not report the key, so it may be any of them.
            let signer = row.signedBy ?? keys[keys.count - 1]
            let isOld = signer != first && signer != AgentRow.otherSigner && agents.renewedSigner(of: row) != first
            let devices = DeviceTable(node: self, tenant: tenant)
            let isUnproven = devices.unprovenPlace(of: name) != nil
            guard isOld || isUnproven || keys.count > 1 else { return row }
            if recorded[tenant] == nil { recorded[tenant] = devices.recordedNames }
            let isConfirmed = recorded[tenant]?[name]
            row.isRecorded = keepsRecords && isConfirmed == true
            // Its present token does not show with which credential a device without storage starts.
            let mayStartOld = keepsRecords ? isUnproven && isConfirmed == nil : isUnproven || isConfirmed == true
            row.needsOldKey = (isOld || mayStartOld) && !row.isRecorded && !revocations.isRevoked([BearerName(name)])
            return row
        }
    }
}
