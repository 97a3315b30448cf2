// SPDX-License-Identifier: MIT
// What an `UpstreamSearch` needs to know about its request, and about the tunnels and peers that could serve it.

/// What a request needs from its upstream.
public struct UpstreamQuery: Sendable {
    /// Empty on an agent.
    public var endpoint: String
    public var filter: TunnelFilter
    /// See `UpstreamTable.preferredLoopAdvantage`; nil for strict round robin.
    public var preferredLoop: Int?
    /// The client's connection cannot leave `preferredLoop`.
    public var isBound: Bool = false
    /// A peer has forwarded the request.
    public var isFromPeer: Bool = false
    /// The entry node can send the body again.
    public var isBuffered: Bool = true
    /// The nodes that a streamed request has passed (`NodeTrail`). Empty if it may not be forwarded again.
    public var trail: [UInt8] = []
    /// The agents that have answered the client before. One of them is preferred.
    public var stickyAgents: [StickyAgentID] = []
    /// The only agent that can serve the request, because it holds the TCP session to resume.
    public var holder: ClusterListenerID?

    @inlinable
    public init(endpoint: String, filter: TunnelFilter) {
        self.endpoint = endpoint
        self.filter = filter
    }
}

/// Where a request is forwarded to.
public struct NodeChoice: Equatable, Sendable {
    public let id: String
    public let proxyAddress: String

    public init(id: String, proxyAddress: String) {
        self.id = id
        self.proxyAddress = proxyAddress
    }
}

/// What a node knows about one of its tunnels, or about a peer's tunnels for an endpoint.
public struct CandidateStatus: Equatable, Sendable {
    var fitness: UpstreamHealthTier
    var tunnels: Int = 1
    /// Only a tunnel's own node knows this, and its agent.
    var isRestarting: Bool = false
    var dialsTimeOut: Bool = false
    var agent: AgentDigest?

    func isBetter(than earlier: CandidateStatus?) -> Bool {
        guard !isRestarting else { return false }
        guard let earlier else { return true }
        return earlier.isRestarting || fitness < earlier.fitness || tunnels > earlier.tunnels
    }
}

/// The endpoint's tunnels on this node and its peers, each with its rank for one request.
///
/// Other loops and gossip change them at any time, so the search decides from this one copy. A loop keeps one value and
/// fills it for each decision, which needs no allocation.
public struct UpstreamCandidates: Sendable {
    struct Entry: Sendable {
        let candidate: UpstreamCandidate
        /// nil for a tunnel of another protocol.
        let rank: UpstreamRank?
        let status: CandidateStatus
        /// A tunnel of a TCP service gets an HTTP request only if there is no other tunnel. A peer that fails this
        /// node's probes comes last among the peers of its rank.
        var isAvoided: Bool
        var served: UInt64 = 0
        var proxyAddress: String = ""
    }

    public var queueTimeout: TimeAmount = .zero
    /// `proxy.load_balancing: cluster`
    public var balancesAcrossCluster: Bool = false
    /// The seed of this decision.
    public var random: UInt64 = 0
    /// The tunnel of the query's `holder`, even if it is no longer listed.
    public var tunnelOfHolder: TunnelID?
    /// Whether a standby of the endpoint, on any node, has just returned from an outage.
    public var expectsPrimary: Bool = false
    /// When the service of the client's sticky agent was last announced; nil if that is long ago.
    public var stickyServiceLastSeen: Deadline?
    /// The error if this node has tunnels of the endpoint, but all speak another protocol.
    var protocolMismatch: ProxyError?
    /// The tunnels come first.
    var entries: [Entry] = []

    public init() {}

    public mutating func add(_ peer: NodeChoice, rank: UpstreamRank, tunnels: Int, isAvoided: Bool) {
        let status = CandidateStatus(fitness: rank.fitness, tunnels: tunnels)
        entries.append(
            Entry(
                candidate: .peer(peer.id), rank: rank, status: status, isAvoided: isAvoided,
                proxyAddress: peer.proxyAddress))
    }

    var hasTunnels: Bool { !entries.isEmpty && !entries[0].candidate.isPeer }

    /// nil if the candidate is not listed.
    func status(of candidate: UpstreamCandidate) -> CandidateStatus? {
        entries.first { $0.candidate == candidate }?.status
    }

    /// The rank of the best tunnel, and whether only avoided tunnels are left.
    func bestTunnel(excluding excluded: [UpstreamCandidate]) -> (rank: UpstreamRank, isAvoided: Bool)? {
        var best: (rank: UpstreamRank, isAvoided: Bool)?
        for entry in entries where !entry.candidate.isPeer && !excluded.contains(entry.candidate) {
            guard let rank = entry.rank else { continue }
            if let best, best.isAvoided == entry.isAvoided ? best.rank <= rank : entry.isAvoided { continue }
            best = (rank, entry.isAvoided)
        }
        return best
    }

    func rankOfPeers(excluding excluded: [UpstreamCandidate]) -> UpstreamRank? {
        var best: UpstreamRank?
        for entry in entries where entry.candidate.isPeer && !excluded.contains(entry.candidate) {
            if let rank = entry.rank { best = min(best ?? rank, rank) }
        }
        return best
    }

    /// Round robin among the best tunnels.
    func nextTunnel(for query: UpstreamQuery, excluding excluded: [UpstreamCandidate]) -> TunnelID? {
        if query.holder != nil { return tunnelOfHolder.flatMap { excluded.contains(.tunnel($0)) ? nil : $0 } }
        guard let best = bestTunnel(excluding: excluded) else { return nil }

        return UpstreamTable.nextInTurn(of: entries.count, for: query) { index in
            let entry = entries[index]
            guard case .tunnel(let id) = entry.candidate, entry.rank == best.rank, entry.isAvoided == best.isAvoided
            else { return nil }
            return excluded.contains(entry.candidate) ? nil : (id, entry.served)
        }?.id
    }

    /// One of the best peers at random, weighted by their numbers of tunnels.
    func nextPeer(excluding excluded: [UpstreamCandidate]) -> NodeChoice? {
        var generator = SeededRandomGenerator(seed: random)
        var choice: Int?
        var total = 0
        for index in entries.indices where entries[index].candidate.isPeer {
            guard let rank = entries[index].rank, excluded.isEmpty || !excluded.contains(entries[index].candidate)
            else { continue }
            if let choice, let best = entries[choice].rank,
                rank != best || entries[index].isAvoided != entries[choice].isAvoided
            {
                guard rank == best ? entries[choice].isAvoided : rank < best else { continue }
                total = 0
            }

            // Weighted reservoir sampling: each peer replaces the choice with a probability equal to its share so far.
            let weight = entries[index].status.tunnels
            total += weight
            if weight == total || Int.random(in: 0..<total, using: &generator) < weight { choice = index }
        }
        guard let choice, case .peer(let id) = entries[choice].candidate else { return nil }
        return NodeChoice(id: id, proxyAddress: entries[choice].proxyAddress)
    }

    /// A random choice between this node and its peers, weighted by their numbers of tunnels.
    func isTurnOfPeers(excluding excluded: [UpstreamCandidate]) -> Bool {
        var (here, there) = (0, 0)
        for entry in entries where !excluded.contains(entry.candidate) {
            if !entry.candidate.isPeer { here += 1 } else if !entry.isAvoided { there += entry.status.tunnels }
        }
        return there > 0 && random % UInt64(here + there) < there
    }
}

public enum UpstreamLookup {
    /// Nothing could rank higher, so the table has selected it without a list.
    case healthyTunnel(TunnelID)
    case candidates(UpstreamCandidates)
}

/// One event loop's access to its node. These are lookups only: the search decides.
public protocol UpstreamSource: AnyObject {
    /// - Parameter isFirstAttempt: no candidate has failed this request, on any node.
    func lookUp(_ query: UpstreamQuery, isFirstAttempt: Bool) -> UpstreamLookup
    /// Advances the round robin.
    func countSelection(of tunnel: TunnelID)

    /// The error if no upstream is left, and none has given a reason.
    func absenceError(for query: UpstreamQuery, excluding peers: [String]) -> ProxyError
    /// For how much longer an agent is expected. Zero if the endpoint is unknown, revoked, or has long been offline.
    func reconnectWindow(for query: UpstreamQuery) -> TimeAmount
    /// For how much of the last `time` the endpoint had only an agent that was finishing its work.
    func drainTime(for query: UpstreamQuery, inLast time: TimeAmount) -> TimeAmount
}
