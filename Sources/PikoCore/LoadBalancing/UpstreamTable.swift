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

        var isUnfit: Bool { condition.tier != .healthy || !condition.targets.isEmpty }

        func rank(for agents: [StickyAgentID], target: TargetDigest?) -> UpstreamRank {
            UpstreamRank(condition.tier(for: target), agent: agent, preferred: agents)
        }
    }

    private var endpoints: [String: [Tunnel]] = [:]
    private var owners: [TunnelID: String] = [:]
    /// The number of tunnels whose services or targets are unhealthy, or whose agents are standbys or wait to stop.
    public private(set) var unfitCount = 0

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

        if tunnels[index].isUnfit { unfitCount -= 1 }
        tunnels[index].condition = condition
        if tunnels[index].isUnfit { unfitCount += 1 }
        endpoints[endpoint] = tunnels
        return endpoint
    }

    public func hasReturningStandby(at endpoint: String) -> Bool {
        endpoints[endpoint]?.contains(where: \.condition.expectsPrimary) ?? false
    }

    private subscript(id: TunnelID) -> Tunnel? { owners[id].flatMap { endpoints[$0] }?.first { $0.id == id } }

    /// nil if the tunnel is not in the table.
    public func status(of id: TunnelID) -> CandidateStatus? {
        guard let tunnel = self[id] else { return nil }
        return CandidateStatus(
            fitness: tunnel.condition.tier, isRestarting: tunnel.condition.isRestarting,
            dialsTimeOut: tunnel.condition.health == .isSilent, agent: tunnel.digest)
    }

    /// The reason if the endpoint has tunnels, but none that the filter admits.
    public func protocolMismatch(of endpoint: String, filter: TunnelFilter) -> ProxyError? {
        let all = count(endpoint: endpoint)
        guard all > 0, count(endpoint: endpoint, filter: filter) == 0 else { return nil }
        if count(endpoint: endpoint, filter: TunnelFilter(.network)) == all { return .onlyNetwork }
        return count(endpoint: endpoint, filter: TunnelFilter(.udp)) == all ? .onlyUDP : filter.mismatchError
    }

    /// Whether the tunnel is in the table, and its agent does not wait to stop.
    public func isStaying(_ id: TunnelID) -> Bool { self[id]?.condition.isStopping == false }

    /// Removes a tunnel. Returns its endpoint; nil if it is not in the table.
    @discardableResult
    public mutating func remove(_ id: TunnelID) -> String? {
        if self[id]?.isUnfit == true { unfitCount -= 1 }
        guard let endpoint = owners.removeValue(forKey: id) else { return nil }
        endpoints[endpoint]?.removeAll { $0.id == id }
        if endpoints[endpoint]?.isEmpty == true { endpoints[endpoint] = nil }
        return endpoint
    }

    /// Selects the least used tunnel that is not in `tried`. Returns nil if there is none.
    /// - Parameters:
    ///   - preferredLoop: the event loop that the connection prefers to stay on; nil if it has no preference.
    ///   - isBound: the connection cannot leave `preferredLoop`, so only tunnels on that loop are considered.
    ///   - agents: those that the client remembers.
    public mutating func select(
        endpoint: String, preferredLoop: Int?, isBound: Bool = false, filter: TunnelFilter = .init(.http),
        preferring agents: [StickyAgentID] = [], excluding tried: [TunnelID]
    ) -> TunnelID? {
        guard let index = endpoints.index(forKey: endpoint) else { return nil }
        let filter = Self.narrow(filter, endpoints.values[index], excluding: tried)
        var tried = tried
        if unfitCount > 0 || !agents.isEmpty {
            let best = rank(of: endpoint, filter: filter, preferring: agents, excluding: tried)
            let others = endpoints.values[index].lazy.filter { $0.rank(for: agents, target: filter.target) != best }
            tried += others.map(\.id)
        }
        return Self.select(
            among: &endpoints.values[index], preferredLoop: preferredLoop, isBound, filter, excluding: tried)
    }

    /// Returns how many tunnels `select` chooses from, on all loops.
    public func count(endpoint: String, filter: TunnelFilter? = nil, excluding tried: [TunnelID] = []) -> Int {
        endpoints[endpoint]?.count { !tried.contains($0.id) && filter?.admits($0.service) != false } ?? 0
    }

    /// Returns the loop of each tunnel that `select` chooses from, at most `LoopList.longest` of them.
    public func loops(of endpoint: String, filter: TunnelFilter = .init(.http)) -> [Int] {
        guard let tunnels = endpoints[endpoint] else { return [] }
        let filter = Self.narrow(filter, tunnels, excluding: [])
        let admitted = tunnels.lazy.filter { filter.admits($0.service) }
        let best = unfitCount == 0 ? .healthy : admitted.map { $0.condition.tier(for: filter.target) }.min()

        // Each session of a forward gets here, and chained lazy sequences instantiate their types at run time.
        var loops: [Int] = []
        for tunnel in tunnels where filter.admits(tunnel.service) && tunnel.condition.tier(for: filter.target) == best {
            loops.append(tunnel.id.loop)
            if loops.count == LoopList.longest { break }
        }
        return loops
    }

    /// The rank of the tunnels that `select` chooses from; nil if there is none.
    public func rank(
        of endpoint: String, filter: TunnelFilter, preferring agents: [StickyAgentID], excluding tried: [TunnelID]
    ) -> UpstreamRank? {
        guard let tunnels = endpoints[endpoint] else { return nil }
        let filter = Self.narrow(filter, tunnels, excluding: tried)
        return tunnels.lazy.filter { !tried.contains($0.id) && filter.admits($0.service) }
            .map { $0.rank(for: agents, target: filter.target) }.min()
    }

    /// HTTP requests leave out the TCP services of an endpoint that has others.
    private static func narrow(_ filter: TunnelFilter, _ tunnels: [Tunnel], excluding tried: [TunnelID]) -> TunnelFilter
    {
        guard tunnels.count > 1, filter == TunnelFilter(.http) else { return filter }
        let strict = TunnelFilter(httpOnly: .rule)
        return tunnels.contains { strict.admits($0.service) && !tried.contains($0.id) } ? strict : filter
    }

    private static func select(
        among tunnels: inout [Tunnel], preferredLoop: Int?, _ isBound: Bool, _ filter: TunnelFilter,
        excluding tried: [TunnelID]
    ) -> TunnelID? {
        var least: Int?
        var onPreferredLoop: Int?
        for index in tunnels.indices
        where !tried.contains(tunnels[index].id) && filter.admits(tunnels[index].service) {
            if least.map({ tunnels[index].served < tunnels[$0].served }) ?? true { least = index }
            guard tunnels[index].id.loop == preferredLoop else { continue }
            if onPreferredLoop.map({ tunnels[index].served < tunnels[$0].served }) ?? true { onPreferredLoop = index }
        }
        guard var choice = isBound ? onPreferredLoop : least else { return nil }
        if let onPreferredLoop, tunnels[onPreferredLoop].served < tunnels[choice].served + preferredLoopAdvantage {
            choice = onPreferredLoop
        }
        tunnels[choice].served += 1
        return tunnels[choice].id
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
