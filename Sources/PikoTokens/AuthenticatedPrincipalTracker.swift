// SPDX-License-Identifier: MIT
// The names that have authenticated since this node started, and how many connections each revocation has closed. The
// response to a revocation reports both, so that the operator notices a misspelt name. Any thread.

import PikoCore
import Synchronization

#if canImport(FoundationEssentials)
    import FoundationEssentials
#else
    import Foundation
#endif

/// The names of the users, agents and clients whose tokens or logins were valid.
package final class AuthenticatedPrincipalTracker: Sendable {
    /// How many connections a revocation has closed.
    package struct ClosedConnectionCounts: Sendable {
        package var agents = 0
        package var clients = 0
    }

    /// What a node knows about a name. Nodes ask each other for it.
    package struct LookupResult: Decodable, Sendable {
        /// Whether the name has authenticated.
        package var known = false
        /// The most similar name that has authenticated.
        package var similar: String?
        package var agents = 0
        package var clients = 0

        package init(known: Bool = false) { self.known = known }

        /// Parses a peer's response; nil if it is malformed, which counts as no response.
        package init?(json: [UInt8]) {
            guard let traces = try? JSONDecoder().decode(Self.self, from: Data(json)) else { return nil }
            self = traces
        }

        package var json: JSONValue {
            .object([
                ("known", .flag(known)), ("similar", similar.map { .text($0) } ?? .null),
                ("agents", .number(UInt64(agents))), ("clients", .number(UInt64(clients))),
            ])
        }

        /// Adds a peer's result. nil means that the peer did not respond, so the name may be known there.
        package mutating func add(_ other: LookupResult?) {
            known = known || other?.known ?? true
            similar = similar ?? other?.similar
            agents += other?.agents ?? 0
            clients += other?.clients ?? 0
        }
    }

    private struct State {
        /// The names as they are spelled. The older half is forgotten when the newer one is full.
        var names: [PrincipalName: String] = [:]
        var olderNames: [PrincipalName: String] = [:]
        var hasForgotten = false
        /// The number of connections that each revocation has closed, by the version of its table entry.
        var ended: [UInt64: ClosedConnectionCounts] = [:]
    }

    private static let maxNames = 10_000
    private static let maxRevocations = 256
    /// By how many bytes a misspelt name can be longer or shorter.
    private static let maxLengthDifference = 2

    private let state = Mutex(State())

    /// The request target for looking a name up at a peer.
    package static func peerLookupRequestTarget(for name: String, revocations: [UInt64]) -> String {
        let orders = revocations.map { String($0) }.joined(separator: ",")
        return "/status/visitors?name=\(PercentEncoding.pathSegment(name))&orders=\(orders)"
    }

    /// Records the names of a valid token or login. Call it when the token is seen for the first time.
    package func record(_ bearer: TokenIdentifiers) {
        state.withLock { state in
            // The table is bounded, because some clients use a new token for each connection.
            for name in [bearer.name, bearer.issuedID ?? ""] where !name.isEmpty {
                if state.names.count >= Self.maxNames {
                    state.hasForgotten = !state.olderNames.isEmpty
                    state.olderNames = state.names
                    state.names = [:]
                }
                state.names[PrincipalName(name)] = name
            }
        }
    }

    /// The spelling with which the name has authenticated; nil if it has not.
    package func recordedSpelling(of name: String) -> String? {
        state.withLock { $0.names[PrincipalName(name)] ?? $0.olderNames[PrincipalName(name)] }
    }

    /// Counts a connection that a revocation has closed.
    package func recordClosedConnection(by revocation: UInt64, of kind: WritableKeyPath<ClosedConnectionCounts, Int>) {
        state.withLock { state in
            state.ended[revocation, default: ClosedConnectionCounts()][keyPath: kind] += 1
            if state.ended.count > Self.maxRevocations { state.ended[state.ended.keys.min() ?? 0] = nil }
            assert(state.ended.count <= Self.maxRevocations)
        }
    }

    /// - Parameter revocations: the versions of the entries whose closed connections are counted.
    package func lookUp(_ name: String, revocations: [UInt64]) -> LookupResult {
        let key = PrincipalName(name)
        var traces = LookupResult(known: recordedSpelling(of: name) != nil)
        let (names, hasForgotten, ended) = state.withLock { state in
            (
                traces.known ? [:] : state.names.merging(state.olderNames) { one, _ in one }, state.hasForgotten,
                revocations.compactMap { state.ended[$0] }
            )
        }

        for part in ended {
            traces.agents += part.agents
            traces.clients += part.clients
        }

        guard !traces.known else { return traces }
        let near = names.keys.map(\.text).filter {
            abs($0.utf8.count - key.text.utf8.count) <= Self.maxLengthDifference
        }
        traces.similar = Suggestion.closest(to: key.text, among: near).flatMap { names[PrincipalName($0)] }
        // If old names were evicted, this name may be among them, so it is not reported as unknown.
        traces.known = hasForgotten && traces.similar == nil
        return traces
    }
}
