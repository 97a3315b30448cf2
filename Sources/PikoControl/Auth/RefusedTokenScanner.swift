// SPDX-License-Identifier: MIT
// Finds the open tunnels whose agents could not reconnect with their tokens. Control loop only.

import PikoCore
import PikoEngine
import PikoRuntime
import PikoTokens

/// A tunnel stays open when the key of its token is removed, so the mistake would show only at the next restart.
///
/// After each change of the keys, the scanner verifies the tunnels' tokens again, in the background. It repeats that
/// until no tunnel has a refused token, and meanwhile remembers the accepted ones. An agent may already have a newer
/// token in its file. So it is asked to present that, and is reported only if the next scan finds it again.
final class RefusedTokenScanner {
    private struct Candidate: Sendable {
        let name: String
        let tenant: String
        /// nil if the agent has connected before the port required tokens.
        let grant: TokenGrant?
        /// Set for a device, which may have other credentials than the token of its tunnel.
        let device: TunnelStatusRow?
    }

    /// The values keep the identifiers unique.
    private typealias Grants = [ObjectIdentifier: TokenGrant]

    /// Time after a change in which a handshake may still finish with the old keys.
    private static let handshakeTime: TimeAmount = .seconds(20)

    private let node: ServerNode
    private let loop: EventLoop
    private let queue: BackgroundJobQueue
    private var version: UInt64
    private var verifiesUntil: Deadline = .distantPast
    private var accepted: Grants = [:]
    private var isScanning: Bool = false
    /// The agents that the last scan has found.
    private var suspects: Set<String> = []
    /// The agents that the last two scans have found, sorted.
    private(set) var names: [String] = []

    init(_ node: ServerNode, on loop: EventLoop) {
        self.node = node
        self.loop = loop
        queue = BackgroundJobQueue(on: loop)
        version = node.tokens.upstream.version
    }

    func scan() {
        let tokens = node.tokens.upstream
        guard !isScanning, tokens.haveKeys else { return }
        if version != tokens.version {
            version = tokens.version
            verifiesUntil = loop.now + Self.handshakeTime
            accepted = [:]
        }

        let upstream = node.configuration.upstream
        let outlivesExpiry = ([upstream.auth] + upstream.tenants.map(\.auth)).contains { $0.disableDisconnectOnExpiry }
        guard tokens.areAsked, loop.now < verifiesUntil || !suspects.isEmpty || outlivesExpiry else {
            accepted = [:]
            suspects = []
            names = []
            return
        }

        isScanning = true
        TunnelScan.start(from: node.loops, to: loop) {
            $0.compactMap(Self.makeCandidate)
        } completion: { [weak self] in
            self?.verify($0)
        }
    }

    private static func makeCandidate(_ tunnel: ServerTunnel) -> Candidate? {
        let agent = tunnel.agent
        guard tunnel.isSettled, agent.grant?.identity == nil else { return nil }
        // The port has ignored this agent's token, which may well be valid.
        if agent.grant == nil, agent.hasSentCredentials { return nil }
        // A short-lived token that has expired is presumably renewed, and not every agent can present the new one.
        if let grant = agent.grant, grant.warningStart == .distantFuture, grant.end <= WallTime.now { return nil }

        return Candidate(
            name: agent.bearer?.name ?? tunnel.endpoint, tenant: agent.tenant, grant: agent.grant,
            device: agent.device == nil ? nil : TunnelStatusRow(tunnel, node: ""))
    }

    private func verify(_ batches: [[Candidate]]) {
        queue.run { [node, known = accepted] () -> (accepted: Grants, names: [String]) in
            var accepted: Grants = [:]
            let refused = batches.joined().filter { candidate in
                guard let grant = candidate.grant else { return true }
                if grant.disconnect == .distantFuture, grant.end <= WallTime.now { return true }

                let id = ObjectIdentifier(grant)
                let isKnown = known[id] != nil || accepted[id] != nil
                guard isKnown || node.tokens.upstream.stillAccepts(grant, tenant: candidate.tenant) else { return true }
                accepted[id] = grant
                return false
            }

            let tokenIDs: Set<String> = Set(refused.compactMap { $0.grant?.bearer.tokenID })
            if !tokenIDs.isEmpty { RefusedTokenScanner.requestRenewal(ofTokens: tokenIDs, on: node) }

            let devices = node.markingAgentsThatNeedOldKeys(refused.compactMap(\.device)).filter(\.needsOldKey)
            let names = refused.filter { $0.device == nil }.map(\.name) + devices.compactMap(\.name)
            return (accepted, Set(names.map(FleetAgent.StableIdentity.truncatedToMaxLength)).sorted())
        } then: { [weak self] result in
            guard let self else { return }
            self.accepted = result.accepted
            self.names = result.names.filter { self.suspects.contains($0) }
            self.suspects = Set(result.names)
            self.isScanning = false
        }
    }

    private static func requestRenewal(ofTokens ids: Set<String>, on node: ServerNode) {
        node.loops.post { server in
            let tunnels = server.tunnels.values.filter { ids.contains($0.agent.bearer?.tokenID ?? "") }
            for tunnel in tunnels where tunnel.onRenewal != nil { tunnel.send(.tokenExpires) }
        }
    }
}
