// SPDX-License-Identifier: MIT
// Decides which node gossips the departure of an endpoint's last agent. A plain value.

import PikoCore

/// The departures in gossip, where each is a key of one node.
///
/// A node publishes a departure unless an active peer already publishes one that is as good. The node that had the
/// tunnel does so at once. Every other node waits longer, the more active nodes have a lower id, so normally it sees
/// another node's key first. When the publisher stops or fails, the same rule picks its successor. So a departure is
/// sent once, outlives its node, and reaches nodes that join later. Keys are paced, because routes queue behind them.
struct PublishedDepartures: Sendable {
    /// The number of keys that the whole cluster changes in a second.
    private static let keysPerSecond: Int = 600
    /// A node that does not know the agent leaves this much time to one that does.
    private static let witnessTime: TimeAmount = .seconds(2)

    private struct PendingKey {
        /// nil deletes the key.
        let departure: AgentDeparture?
        let since: WallTime
        let delay: TimeAmount
    }

    private let localID: String
    /// The keys of peers, with times by their clocks.
    private var received: [String: [(node: String, departure: AgentDeparture)]] = [:]
    private var receivedInTick: Int = 0
    private var hadBacklog: Bool = false
    private var own: [String: AgentDeparture] = [:]
    private var pending: [String: PendingKey] = [:]

    init(localID: String) { self.localID = localID }

    /// - Parameter departure: nil if the peer has deleted its key.
    mutating func receive(_ departure: AgentDeparture?, of endpoint: String, from node: String) {
        var records = received[endpoint]?.filter { $0.node != node } ?? []
        if let departure {
            records.append((node, departure))
            receivedInTick += 1
        }
        received[endpoint] = records.isEmpty ? nil : records
    }

    func records(of endpoint: String) -> [(node: String, departure: AgentDeparture)] { received[endpoint] ?? [] }

    func endpoints(publishedBy nodes: Set<String>) -> [String] {
        guard !nodes.isEmpty else { return [] }
        return received.compactMap { name, records in records.contains { nodes.contains($0.node) } ? name : nil }
    }

    /// Call it after the endpoint's outage, a peer's key, or the status of such a peer has changed.
    /// - Parameter outage: the last departure; nil if the endpoint is served or forgotten.
    mutating func review(_ outage: AgentDeparture?, of endpoint: String, peers: PeerMembershipTracker, now: WallTime) {
        let before = pending.removeValue(forKey: endpoint)
        guard outage != own[endpoint] else { return }

        guard let outage, !isPublishedByPeer(outage, of: endpoint, peers: peers) else {
            if own[endpoint] != nil { pending[endpoint] = PendingKey(departure: nil, since: now, delay: .zero) }
            return
        }

        // Later nodes wait in groups of doubling size, so that 100 nodes agree within seconds, too.
        let rank = peers.active.count { $0 < localID }
        let turn = UInt64(min(rank, 2 * (rank.bitWidth - rank.leadingZeroBitCount)))
        let delay: TimeAmount = .seconds(turn) + (outage.agent == nil ? Self.witnessTime : .zero)
        let key = PendingKey(departure: outage, since: now, delay: outage.isLocal ? .zero : delay)
        pending[endpoint] = before?.departure == outage ? before : key
    }

    private func isPublishedByPeer(_ outage: AgentDeparture, of endpoint: String, peers: PeerMembershipTracker) -> Bool
    {
        records(of: endpoint).contains { node, theirs in
            let clock = peers.clock(of: node)
            return peers.isActive(node) && !outage.supersedes(theirs.removing(clock.skew), tolerance: clock.tolerance)
        }
    }

    /// Returns the keys to change in this second.
    mutating func takeDueKeys(nodeCount: Int, now: WallTime) -> [EndpointDirectory.Effect] {
        let share = max(Self.keysPerSecond / max(nodeCount, 1), 10)
        let limit = hadBacklog ? max(share, (Self.keysPerSecond - receivedInTick) / 2) : share
        // While a peer works through a backlog, it may yet publish what this node would.
        let isPeerBusy = exchange(&receivedInTick, with: 0) >= share / 2

        var due: [(endpoint: String, departure: AgentDeparture?)] = []
        for (endpoint, key) in pending where now.distance(to: key.since) >= key.delay {
            if isPeerBusy, key.departure?.isLocal == false { continue }
            due.append((endpoint, key.departure))
            if due.count == limit { break }
        }

        hadBacklog = due.count == limit
        for (endpoint, departure) in due {
            pending[endpoint] = nil
            own[endpoint] = departure
        }
        return due.map { .publish(endpoint: $0.endpoint, departure: $0.departure?.text) }
    }
}

extension AgentDeparture {
    /// The form in gossip: a JSON list of the cause, both times, and the agent's id, name, tenant and address.
    var text: String {
        var fields: [JSONValue] = [
            .text(cause.rawValue), .number(time.wholeUnixSeconds), .number(earliest.wholeUnixSeconds),
        ]
        if let agent {
            let texts = [agent.id, agent.name, agent.tenant, agent.address]
            fields += texts.map { .text(FleetAgent.StableIdentity.truncatedToMaxLength($0)) }
        }
        return JSONValue.list(fields).text
    }

    init?(text: String) {
        guard let fields = JSONValue(parsing: Array(text.utf8))?.elements, fields.count >= 3,
            let cause = fields[0].string, let time = fields[1].unsigned, let earliest = fields[2].unsigned
        else { return nil }

        let texts = fields.dropFirst(3).compactMap(\.string)
        var agent: FleetAgent?
        if texts.count >= 4 {
            agent = FleetAgent(id: texts[0], label: .init(name: texts[1], tenant: texts[2], address: texts[3]))
        }
        self.init(
            Cause(rawValue: cause) ?? .broken, of: agent, at: WallTime(unixSeconds: time),
            earliest: WallTime(unixSeconds: earliest))
    }

    /// Converts the times from a peer's clock.
    func removing(_ skew: ClockOffset?) -> AgentDeparture {
        AgentDeparture(
            cause, of: agent, at: time.correctedForClockOffset(skew), earliest: earliest.correctedForClockOffset(skew))
    }
}

extension FleetAgent {
    init(id: String, label: StableIdentity) {
        self.init(id: id)
        name = label.name
        tenant = label.tenant
        address = label.address
        owner = FairShareOwner(tenant: label.tenant)
    }
}
