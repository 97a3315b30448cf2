// SPDX-License-Identifier: MIT
// What an `UpstreamSearch` needs to know about its request, and about the tunnels and peers that could serve it.

/// What a request needs from its upstream.
public struct UpstreamQuery: Sendable {
    /// Empty on an agent.
    public var endpoint: String
    public var filter: TunnelFilter
    /// See `UpstreamTable.select`; nil for strict round robin.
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

extension CandidateStatus {
    public init(ofPeer rank: UpstreamRank, tunnels: Int) { self.init(fitness: rank.fitness, tunnels: tunnels) }
}

/// The tunnels and peers as one event loop of a node sees them. These are lookups only: the search decides.
public protocol UpstreamCandidates: AnyObject {
    var queueTimeout: TimeAmount { get }
    /// `proxy.load_balancing: cluster`
    var balancesAcrossCluster: Bool { get }
    /// If false, all tunnels of the node are healthy, and no ranks need to be compared.
    var hasUnfitTunnels: Bool { get }

    func selectTunnel(for query: UpstreamQuery, excluding tunnels: [TunnelID]) -> TunnelID?
    func selectPeer(for query: UpstreamQuery, excluding peers: [String]) -> NodeChoice?
    func rankOfTunnels(for query: UpstreamQuery, excluding tunnels: [TunnelID]) -> UpstreamRank?
    func rankOfPeers(for query: UpstreamQuery, excluding peers: [String]) -> UpstreamRank?
    /// A random choice between this node and its peers, weighted by their numbers of tunnels.
    func isTurnOfPeers(for query: UpstreamQuery, excluding tunnels: [TunnelID], and peers: [String]) -> Bool

    /// nil if the tunnel cannot be selected.
    func status(ofTunnel tunnel: TunnelID) -> CandidateStatus?
    /// nil if the peer cannot be selected.
    func status(ofPeer peer: String, for query: UpstreamQuery) -> CandidateStatus?

    /// The error if this node has tunnels of the endpoint, but all speak another protocol.
    func protocolMismatch(for query: UpstreamQuery) -> ProxyError?
    /// The error if no upstream is left, and none has given a reason.
    func absenceError(for query: UpstreamQuery, excluding peers: [String]) -> ProxyError
    /// For how much longer an agent is expected. Zero if the endpoint is unknown, revoked, or has long been offline.
    func reconnectWindow(for query: UpstreamQuery) -> TimeAmount
    /// For how much of the last `time` the endpoint had only an agent that was finishing its work.
    func drainTime(for query: UpstreamQuery, inLast time: TimeAmount) -> TimeAmount
    /// Whether a standby of the endpoint, on any node, has just returned from an outage.
    func hasReturningStandby(for query: UpstreamQuery) -> Bool
    /// When the service of the client's sticky agent was last announced; nil if that is long ago.
    func stickyServiceLastSeen(for query: UpstreamQuery) -> Deadline?
}
