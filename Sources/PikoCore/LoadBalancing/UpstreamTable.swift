// SPDX-License-Identifier: MIT
// The tunnels of this node by endpoint, and the selection of the next one. A plain value without threads, clock or
// sockets; PikoControl guards it with a lock that is held for one lookup at a time. Each tunnel is added and removed
// once, by its ID.

/// Identifies a tunnel by its event loop and its session there. It is not a pointer, because the tunnel may be gone
/// when the ID is used.
public struct TunnelID: Hashable, Sendable {
    /// Index of the loop within the process.
    public let loop: Int
    /// Unique within the process and never reused.
    public let session: UInt64

    public init(loop: Int, session: UInt64) {
        self.loop = loop
        self.session = session
    }
}

/// The tunnels of this node by endpoint.
public struct UpstreamTable: Sendable {
    struct Tunnel {
        let id: TunnelID
        /// nil if the agent declared none.
        let service: ServiceProtocol?
        /// nil if clients need not return to it.
        let agent: StickyAgentID?
        /// What it says about the routes of an exclusive agent.
        let claim: EndpointGossipAttribute?
        let offers: [ServiceAdvertisement]
        let owner: FairShareOwner
        /// nil unless the agent resumes TCP sessions.
        let listener: String?
        let digest: AgentDigest?
        var condition: TunnelCondition
        /// Number of selections so far. A new tunnel starts at the lowest count of its endpoint.
        var served: UInt64
    }

    private var endpoints: [String: [Tunnel]] = [:]
    private var owners: [TunnelID: String] = [:]

    /// When a connection has served requests before, a tunnel on its own event loop is preferred as long as it is fewer
    /// than this many selections ahead of the least used tunnel. Moving a connection to another loop costs as much as
    /// relaying several requests.
    public static let preferredLoopAdvantage: UInt64 = 8

    public init() {}

    /// Adds a tunnel for an endpoint. The tunnel must not be in the table yet.
    public mutating func add(
        _ id: TunnelID, endpoint: String, service: ServiceProtocol? = nil, agent: StickyAgentID? = nil,
        claim: EndpointGossipAttribute? = nil, offers: [ServiceAdvertisement] = [], owner: FairShareOwner = .unknown,
        listener: String? = nil, digest: AgentDigest? = nil, condition: TunnelCondition = TunnelCondition()
    ) {
        precondition(owners[id] == nil, "a tunnel is added once")
        owners[id] = endpoint
        // An idle standby's count stays behind, and must not give a new primary all requests.
        let level = endpoints[endpoint]?.filter { $0.condition.isStandby == condition.isStandby }.map(\.served).min()
        endpoints[endpoint, default: []].append(
            Tunnel(
                id: id, service: service, agent: agent, claim: claim, offers: offers, owner: owner, listener: listener,
                digest: digest, condition: TunnelCondition(), served: level ?? 0))
        update(id, to: condition)
    }

    /// Stores a tunnel's condition, or removes the tunnel if it cannot be selected any more.
    /// - Returns: the endpoint; nil if the tunnel was not in the table.
    @discardableResult
    public mutating func update(_ id: TunnelID, to condition: TunnelCondition) -> String? {
        guard condition.isSelectable else { return remove(id) }
        guard let endpoint = owners[id], var tunnels = endpoints.removeValue(forKey: endpoint),
            let index = tunnels.firstIndex(where: { $0.id == id })
        else { return nil }

        // A service that recovers would otherwise get all requests until it had caught up with the others.
        let before = tunnels[index].condition
        if (before.tier == .unhealthy, before.isRestarting) != (condition.tier == .unhealthy, condition.isRestarting) {
            let others = tunnels.filter {
                $0.id != id && $0.condition.tier != .unhealthy && $0.condition.isStandby == condition.isStandby
            }
            tunnels[index].served = max(tunnels[index].served, others.map(\.served).min() ?? 0)
        }

        tunnels[index].condition = condition
        endpoints[endpoint] = tunnels
        return endpoint
    }

    /// The reason if the endpoint has tunnels, but none that the filter admits.
    public func protocolMismatch(of endpoint: String, filter: TunnelFilter) -> ProxyError? {
        let all = count(endpoint: endpoint)
        guard all > 0, count(endpoint: endpoint, filter: filter) == 0 else { return nil }
        if filter.speaks == .http, count(endpoint: endpoint, filter: TunnelFilter(httpOnly: .rule)) > 0 {
            return .undeclaredProtocol
        }
        if count(endpoint: endpoint, filter: TunnelFilter(.network)) == all { return .onlyNetwork }
        return count(endpoint: endpoint, filter: TunnelFilter(.udp)) == all ? .onlyUDP : filter.mismatchError
    }

    /// Whether the tunnel is in the table, and its agent does not wait to stop.
    public func isStaying(_ id: TunnelID) -> Bool {
        owners[id].flatMap { endpoints[$0] }?.contains { $0.id == id && !$0.condition.isStopping } ?? false
    }

    /// Removes a tunnel. Returns its endpoint; nil if it is not in the table.
    @discardableResult
    public mutating func remove(_ id: TunnelID) -> String? {
        guard let endpoint = owners.removeValue(forKey: id) else { return nil }
        endpoints[endpoint]?.removeAll { $0.id == id }
        if endpoints[endpoint]?.isEmpty == true { endpoints[endpoint] = nil }
        return endpoint
    }

    /// Selects a healthy tunnel if the request has no reason to compare. Otherwise returns nil, and begins the list of
    /// its candidates with all tunnels of the endpoint.
    public mutating func lookUp(_ query: UpstreamQuery, isFirstAttempt: Bool, into candidates: inout UpstreamCandidates)
        -> TunnelID?
    {
        let list = endpoints.index(forKey: query.endpoint)
        let isChoosy = !query.stickyAgents.isEmpty || candidates.balancesAcrossCluster && !query.isFromPeer
        if let list, isFirstAttempt, !isChoosy, query.holder == nil,
            let id = Self.selectHealthy(among: &endpoints.values[list], for: query)
        {
            return id
        }

        candidates.entries.removeAll(keepingCapacity: true)
        candidates.expectsPrimary = false
        candidates.protocolMismatch = nil
        guard let list else { return nil }

        let narrowed = Self.narrow(query.filter, endpoints.values[list])
        for tunnel in endpoints.values[list] {
            let condition = tunnel.condition
            let tier = condition.tier(for: query.filter.target)
            let rank = UpstreamRank(tier, agent: tunnel.agent, preferred: query.stickyAgents)
            let status = CandidateStatus(
                fitness: condition.tier, isRestarting: condition.isRestarting,
                dialsTimeOut: condition.health == .isSilent, agent: tunnel.digest)
            candidates.entries.append(
                UpstreamCandidates.Entry(
                    candidate: .tunnel(tunnel.id), rank: query.filter.admits(tunnel.service) ? rank : nil,
                    status: status, isAvoided: !narrowed.admits(tunnel.service), served: tunnel.served))
            if condition.expectsPrimary { candidates.expectsPrimary = true }
        }
        guard candidates.entries.allSatisfy({ $0.rank == nil }) else { return nil }
        candidates.protocolMismatch = protocolMismatch(of: query.endpoint, filter: query.filter)
        return nil
    }

    private static func selectHealthy(among tunnels: inout [Tunnel], for query: UpstreamQuery) -> TunnelID? {
        let filter = narrow(query.filter, tunnels)
        let choice = nextInTurn(of: tunnels.count, for: query) { index in
            let isHealthy = tunnels[index].condition.tier(for: filter.target) == .healthy
            return isHealthy && filter.admits(tunnels[index].service) ? (tunnels[index].id, tunnels[index].served) : nil
        }
        if let choice { tunnels[choice.index].served += 1 }
        return choice?.id
    }

    public mutating func countSelection(of id: TunnelID) {
        guard let endpoint = owners[id], let index = endpoints[endpoint]?.firstIndex(where: { $0.id == id }) else {
            return
        }
        endpoints[endpoint]?[index].served += 1
    }

    /// Round robin: returns the least used tunnel, or one on the query's loop.
    /// - Parameter tunnel: returns the tunnel at an index; nil if it must not be selected.
    @inline(__always)
    static func nextInTurn(of count: Int, for query: UpstreamQuery, tunnel: (Int) -> (TunnelID, served: UInt64)?)
        -> (index: Int, id: TunnelID, served: UInt64)?
    {
        var least: (index: Int, id: TunnelID, served: UInt64)?
        var onLoop: (index: Int, id: TunnelID, served: UInt64)?
        for index in 0..<count {
            guard let (id, served) = tunnel(index) else { continue }
            if served < least?.served ?? .max { least = (index, id, served) }
            if id.loop == query.preferredLoop, served < onLoop?.served ?? .max { onLoop = (index, id, served) }
        }
        if let onLoop, let least, onLoop.served < least.served + preferredLoopAdvantage { return onLoop }
        return query.isBound ? onLoop : least
    }

    /// Returns how many tunnels can be selected, on all loops.
    public func count(endpoint: String, filter: TunnelFilter? = nil, excluding tried: [TunnelID] = []) -> Int {
        endpoints[endpoint]?.count { !tried.contains($0.id) && filter?.admits($0.service) != false } ?? 0
    }

    /// Returns the loop of each of the best tunnels, at most `LoopList.longest` of them.
    public func loops(of endpoint: String, filter: TunnelFilter = .init(.http)) -> [Int] {
        guard let tunnels = endpoints[endpoint] else { return [] }
        let filter = Self.narrow(filter, tunnels)

        // Each session of a forward gets here, and chained lazy sequences instantiate their types at run time.
        var loops: [Int] = []
        var best = UpstreamHealthTier.unhealthy
        for index in tunnels.indices where filter.admits(tunnels[index].service) {
            let tier = tunnels[index].condition.tier(for: filter.target)
            if tier < best, !loops.isEmpty { loops = [] }
            best = min(best, tier)
            if tier == best, loops.count < LoopList.longest { loops.append(tunnels[index].id.loop) }
        }
        return loops
    }

    /// HTTP requests leave out the TCP services of an endpoint that has others.
    private static func narrow(_ filter: TunnelFilter, _ tunnels: [Tunnel]) -> TunnelFilter {
        guard tunnels.count > 1, filter == TunnelFilter(.http) else { return filter }
        let strict = TunnelFilter(httpOnly: .rule)
        return tunnels.contains { strict.admits($0.service) } ? strict : filter
    }

    /// Returns the endpoint that a tunnel serves, or nil if the tunnel is not in the table.
    public func endpoint(of id: TunnelID) -> String? { owners[id] }

    /// Returns how many tunnels serve an endpoint.
    public func listenerCount(_ endpoint: String) -> Int { endpoints[endpoint]?.count ?? 0 }

    /// nil unless an agent of the endpoint resumes TCP sessions.
    public func listenerMark(of endpoint: String) -> EndpointGossipAttribute? {
        guard let tunnels = endpoints[endpoint], let id = tunnels.lazy.compactMap(\.listener).first else { return nil }
        return .listener(tunnels.allSatisfy { $0.listener == id } ? id : "")
    }

    /// What other nodes have to know about an endpoint.
    public func marks(of endpoint: String) -> Set<EndpointGossipAttribute> {
        guard let tunnels = endpoints[endpoint] else { return [] }
        let spoken = tunnels.compactMap(\.service).filter(ServiceProtocol.announced.contains)
        // A stopping agent gives up its claim, so that a replacement can connect.
        let claims = tunnels.compactMap { $0.condition.isStopping ? nil : $0.claim }
        var marks = Set(spoken.map(EndpointGossipAttribute.speaks) + claims)
        if let listener = listenerMark(of: endpoint) { marks.insert(listener) }

        return marks.union(EndpointGossipAttribute.marks(announcing: tunnels))
            .union(tunnels.flatMap(\.offers).map(EndpointGossipAttribute.offer))
            .union(tunnels.map(\.owner).filter { $0 != .unknown }.map(EndpointGossipAttribute.owner))
    }
    /// The number of tunnels of each endpoint.
    public var listeners: [String: Int] { endpoints.mapValues(\.count) }
    public var endpointCount: Int { endpoints.count }
    public var tunnelCount: Int { owners.count }
}
