// SPDX-License-Identifier: MIT
// The tunnels of the whole node, by endpoint, and the number of tunnels on each loop. Shared by all loops behind a lock
// that is held for one lookup or change, never during I/O, callbacks or logging. Stores ids, never sessions.

import PikoCore
import Synchronization

/// The node's table of tunnels. Any thread.
public final class TunnelRegistry: Sendable {
    private struct State {
        /// Maximum number of tunnels; 0: no limit.
        var limit: Int
        var table = UpstreamTable()
        var perLoop: [Int]
        var tunnels = FairShareLimiter<TunnelID>()
        /// Shared connections do not count as tunnels, but have the same limit.
        var shared = FairShareLimiter<TunnelID>()
        /// Those of both that have a file descriptor.
        var sockets = FairShareLimiter<TunnelID>()
        var lastSession: UInt64 = 0
        /// Endpoints whose number of tunnels has changed since the last `takeChanges`. Only tracked if there is a
        /// watcher.
        var changed: Set<String> = []
        var watcher: (@Sendable () -> Void)?

        mutating func release(_ id: TunnelID) {
            tunnels.remove(id)
            shared.remove(id)
            sockets.remove(id)
        }
    }

    private let state: Mutex<State>
    private let sites: SiteRegistry
    private let onSockets: @Sendable (Int) -> Void
    private let onChange: @Sendable (String) -> Void

    /// - Parameters:
    ///   - limit: maximum number of tunnels; 0: no limit.
    ///   - sites: learns which endpoints have tunnels.
    ///   - onSockets: gets the number of slots with a socket, under the lock.
    ///   - onChange: gets an endpoint after its tunnels have changed.
    public init(
        loops: Int, limit: Int, sites: SiteRegistry = SiteRegistry(),
        onSockets: @escaping @Sendable (Int) -> Void = { _ in },
        onChange: @escaping @Sendable (String) -> Void = { _ in }
    ) {
        self.onChange = onChange
        self.onSockets = onSockets
        self.sites = sites
        state = Mutex(State(limit: limit, perLoop: Array(repeating: 0, count: loops)))
    }

    /// Sets the limit for new tunnels.
    public func setLimit(_ limit: Int) { state.withLock { $0.limit = limit } }

    public enum Reservation: Equatable {
        /// - Parameter displaced: tunnels of other owners that have lost their slots. The caller must close them.
        case reserved(TunnelID, displaced: [TunnelID])
        case nodeIsFull
        case ownerIsFull
    }

    /// Takes a slot for a new tunnel, on this loop or on the one with the fewest tunnels. Release it with `leave`.
    /// - Parameters:
    ///   - isShared: whether it is a shared connection for tunnels.
    ///   - ownerLimit: maximum number of the owner's slots; 0: no limit.
    ///   - socketLimit: maximum number of slots with a socket; nil if this one has none.
    public func reserve(
        on loop: Int? = nil, isShared: Bool = false, for owner: FairShareOwner = .unknown, ownerLimit: Int = 0,
        socketLimit: Int? = nil
    ) -> Reservation {
        state.withLock { state in
            let limit = state.limit > 0 ? state.limit : .max
            let count = isShared ? state.shared.count(of: owner) : state.tunnels.count(of: owner)
            guard ownerLimit == 0 || count < ownerLimit else { return .ownerIsFull }
            guard (isShared ? state.shared : state.tunnels).canAdmit(owner, limit: limit),
                state.sockets.canAdmit(owner, limit: socketLimit ?? .max)
            else { return .nodeIsFull }
            let loop = loop ?? state.perLoop.indices.min { state.perLoop[$0] < state.perLoop[$1] } ?? 0
            state.perLoop[loop] += 1
            state.lastSession += 1
            let id = TunnelID(loop: loop, session: state.lastSession)
            var displaced: [TunnelID] = []
            let slot =
                isShared
                ? state.shared.admit(id, of: owner, limit: limit) : state.tunnels.admit(id, of: owner, limit: limit)
            if case .displaced(let other) = slot {
                state.release(other)
                displaced.append(other)
            }
            if let socketLimit, case .displaced(let other) = state.sockets.admit(id, of: owner, limit: socketLimit) {
                state.release(other)
                displaced.append(other)
            }
            onSockets(state.sockets.count)
            return .reserved(id, displaced: displaced)
        }
    }

    /// Whether the slot was neither displaced nor released.
    func isReserved(_ id: TunnelID) -> Bool { state.withLock { $0.tunnels.contains(id) || $0.shared.contains(id) } }

    /// Releases the slot of a tunnel that has closed or was never opened.
    public func leave(_ id: TunnelID) {
        change { state in
            state.perLoop[id.loop] -= 1
            state.release(id)
            onSockets(state.sockets.count)
            return state.table.remove(id)
        }
    }

    /// Lists the tunnel, so that it can be selected.
    public func open(
        _ id: TunnelID, endpoint: String, service: ServiceProtocol? = nil, agent: StickyAgentID? = nil,
        claim: EndpointGossipAttribute? = nil, offers: [ServiceAdvertisement] = [], owner: FairShareOwner = .unknown,
        listener: String? = nil, digest: AgentDigest? = nil, condition: TunnelCondition = TunnelCondition()
    ) {
        change { state in
            state.table.add(
                id, endpoint: endpoint, service: service, agent: agent, claim: claim, offers: offers, owner: owner,
                listener: listener, digest: digest, condition: condition)
            return endpoint
        }
    }

    /// Does nothing unless the tunnel is listed.
    func update(_ id: TunnelID, to condition: TunnelCondition) { change { $0.table.update(id, to: condition) } }

    func protocolMismatch(of endpoint: String, filter: TunnelFilter) -> ProxyError? {
        state.withLock { $0.table.protocolMismatch(of: endpoint, filter: filter) }
    }

    /// Removes the tunnel from selection. Its slot stays taken until `leave`.
    public func retire(_ id: TunnelID) {
        change { $0.table.remove(id) }
    }

    /// Whether the tunnel can be selected.
    public func isListed(_ id: TunnelID) -> Bool { state.withLock { $0.table.endpoint(of: id) != nil } }

    /// Whether the tunnel can be selected, and its agent does not wait to stop.
    func isStaying(_ id: TunnelID) -> Bool { state.withLock { $0.table.isStaying(id) } }

    // MARK: Change notifications

    /// Calls `onChange`, on any thread, when an endpoint's number of tunnels changes. It is not called again until
    /// `takeChanges` was called. Endpoints that already have tunnels count as changed.
    public func watch(_ onChange: @escaping @Sendable () -> Void) {
        let isEmpty = state.withLock { state in
            state.watcher = onChange
            state.changed = Set(state.table.listeners.keys)
            return state.changed.isEmpty
        }
        if !isEmpty { onChange() }
    }

    /// Notifies the watcher of a change that is recorded elsewhere.
    func announce(_ endpoint: String) { change { _ in endpoint } }

    /// Returns the endpoints that changed since the last call, with their current number of tunnels.
    public func takeChanges() -> [String: Int] {
        state.withLock { state in
            let changes = state.changed.map { ($0, state.table.listenerCount($0)) }
            state.changed.removeAll()
            return Dictionary(uniqueKeysWithValues: changes)
        }
    }

    /// What other nodes have to know about an endpoint.
    func marks(of endpoint: String) -> Set<EndpointGossipAttribute> { state.withLock { $0.table.marks(of: endpoint) } }

    func listenerMark(of endpoint: String) -> EndpointGossipAttribute? {
        state.withLock { $0.table.listenerMark(of: endpoint) }
    }

    /// Applies a change and notifies the watcher. `body` returns the endpoint whose number of tunnels changed.
    private func change(_ body: (inout State) -> String?) {
        var changed: String?
        let watcher = state.withLock { state -> (@Sendable () -> Void)? in
            guard let endpoint = body(&state) else { return nil }
            changed = endpoint
            sites.updateTable {
                $0.set(endpoint, isServedHere: state.table.listenerCount(endpoint) > 0)
                $0.set(endpoint, passesTLSHere: state.table.marks(of: endpoint).contains(.speaks(.tls)))
            }
            guard let watcher = state.watcher else { return nil }
            let isFirst = state.changed.isEmpty
            state.changed.insert(endpoint)
            return isFirst ? watcher : nil
        }
        watcher?()
        if let changed { onChange(changed) }
    }

    /// See `UpstreamTable.lookUp`.
    func lookUp(_ query: UpstreamQuery, isFirstAttempt: Bool, into candidates: inout UpstreamCandidates) -> TunnelID? {
        state.withLock { $0.table.lookUp(query, isFirstAttempt: isFirstAttempt, into: &candidates) }
    }

    func countSelection(of id: TunnelID) { state.withLock { $0.table.countSelection(of: id) } }

    /// The loop of each tunnel that can be selected for an HTTP request, one entry per tunnel.
    public func loops(of endpoint: String, filter: TunnelFilter = .init(.http)) -> [Int] {
        state.withLock { $0.table.loops(of: endpoint, filter: filter) }
    }

    /// Number of tunnels that can be selected.
    public func count(endpoint: String, filter: TunnelFilter? = nil, excluding tried: [TunnelID] = []) -> Int {
        state.withLock { $0.table.count(endpoint: endpoint, filter: filter, excluding: tried) }
    }

    /// Number of tunnels per endpoint.
    public var listeners: [String: Int] { state.withLock { $0.table.listeners } }
    public var endpointCount: Int { state.withLock { $0.table.endpointCount } }
    public var tunnelCount: Int { state.withLock { $0.table.tunnelCount } }
}
