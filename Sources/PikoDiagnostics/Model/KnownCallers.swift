// SPDX-License-Identifier: MIT
// The callers whose tokens were accepted in the last day, and their share of the successful requests. A plain value.

import PikoCore

/// Remembers the clients whose tokens were accepted recently, so that they can be recognized when their tokens stop
/// working.
///
/// A rejected token cannot be attributed to a caller, because its claims may be forged. So a node remembers digests of
/// the tokens that it has accepted. Nodes gossip their busiest callers, so that this knowledge survives a rolling
/// restart.
struct KnownCallers: Sendable {
    struct AcceptedToken: Codable, Equatable, Sendable {
        let digest: String
        let caller: AuthenticatedCaller
        let acceptedAt: WallTime
    }

    struct CallerStatistics: Codable, Equatable, Sendable {
        let name: String
        var tokens: [AcceptedToken] = []
        /// The number of successful requests on this node, halved every `halfLife`.
        var weight = 0.0
        var lastSuccess = WallTime.epoch
        /// Whether this caller had made most of the cluster's successful requests at `lastSuccess`.
        var isMain = false
    }

    /// The part of the caller statistics that a node gossips to its peers.
    struct GossipSummary: Codable, Equatable, Sendable {
        /// The total weight of all clients, including anonymous ones.
        var weight: Double
        var busiest: [CallerStatistics]
    }

    private static let memory: TimeAmount = .days(1)
    private static let halfLife: TimeAmount = .minutes(10)
    private static let maxCallers = 10_000
    private static let maxTokens = 8
    private static let maxPublished = 5

    private var entries: [String: CallerStatistics] = [:]
    private var tokens: [String: AcceptedToken] = [:]
    private var weight = 0.0
    private var halvedAt = WallTime.epoch

    func caller(withToken digest: String, now: WallTime) -> AuthenticatedCaller? {
        tokens[digest].flatMap { now - $0.acceptedAt < Self.memory ? $0.caller : nil }
    }

    func hasMajorityOfRequests(_ name: String) -> Bool { entries[name]?.isMain ?? false }

    /// - Parameter includesTokens: whether to include the token digests. Pass true only if gossip is encrypted, because
    ///   a digest lets an eavesdropper guess a weak signing secret offline.
    func makeGossipSummary(includesTokens: Bool) -> GossipSummary {
        var busiest = entries.values.smallest(Self.maxPublished) { one, other in
            one.isMain == other.isMain ? one.weight > other.weight : one.isMain
        }
        for index in busiest.indices { busiest[index].tokens = busiest[index].tokens.suffix(includesTokens ? 2 : 0) }
        return GossipSummary(weight: weight, busiest: busiest)
    }

    mutating func update(_ batches: [LoopRequestOutcomes], peers: [GossipSummary], now: WallTime) {
        decayAndEvict(now: now)

        var remoteWeights: [String: Double] = [:]
        for entry in peers.flatMap(\.busiest) where now - entry.lastSuccess < Self.memory {
            remoteWeights[entry.name, default: 0] += entry.weight
            for token in entry.tokens { add(token) }
            guard entry.lastSuccess > entries[entry.name]?.lastSuccess ?? .epoch else { continue }
            entries[entry.name, default: CallerStatistics(name: entry.name)].lastSuccess = entry.lastSuccess
            entries[entry.name]?.isMain = entry.isMain
        }

        for batch in batches { weight += batch.endpoints.values.reduce(0) { $0 + $1.successes } }
        let total = peers.reduce(weight) { $0 + $1.weight }
        for batch in batches {
            for (digest, caller) in batch.tokens {
                add(AcceptedToken(digest: digest, caller: caller, acceptedAt: now.rounded()))
            }
            for (name, outcomes) in batch.callers where outcomes.successes > 0 {
                // With very many callers, a batch has the tokens of only some.
                guard var entry = entries[name] else { continue }
                entry.weight += outcomes.successes
                entry.lastSuccess = now.rounded()
                entry.isMain = (entry.weight + remoteWeights[name, default: 0]) * 2 > total
                entries[name] = entry
            }
        }
    }

    private mutating func add(_ token: AcceptedToken) {
        guard token.acceptedAt > tokens[token.digest]?.acceptedAt ?? .epoch else { return }
        var entry = entries[token.caller.name] ?? CallerStatistics(name: token.caller.name)
        entry.tokens = (entry.tokens.filter { $0.digest != token.digest } + [token]).sorted {
            $0.acceptedAt < $1.acceptedAt
        }
        tokens[token.digest] = token
        if entry.tokens.count > Self.maxTokens { tokens[entry.tokens.removeFirst().digest] = nil }
        assert(entry.tokens.count <= Self.maxTokens)
        entries[entry.name] = entry
    }

    private mutating func decayAndEvict(now: WallTime) {
        if entries.count > Self.maxCallers {
            remove(entries.values.smallest(entries.count - Self.maxCallers / 2) { $0.weight < $1.weight })
        }

        guard now.distance(to: halvedAt) >= Self.halfLife else { return }
        halvedAt = now
        weight /= 2
        for name in entries.keys { entries[name]?.weight /= 2 }
        remove(entries.values.filter { now - ($0.tokens.last?.acceptedAt ?? $0.lastSuccess) >= Self.memory })
    }

    private mutating func remove(_ old: [CallerStatistics]) {
        for entry in old {
            entries[entry.name] = nil
            for token in entry.tokens { tokens[token.digest] = nil }
        }
    }
}

extension RequestOutcomeCounters {
    fileprivate var successes: Double { Double(requests - min(requests, failed + refused + abandoned)) }
}
