// SPDX-License-Identifier: MIT
// Whether all nodes of a cluster would accept the same agent tokens. A node with a wrong key or clock cannot detect
// that it is the wrong one, so no node makes a permanent decision about a device while they differ. Pure.

/// What a node publishes about its keys for agents. Short digests, never the keys.
public struct KeyFingerprints: Codable, Equatable, Sendable {
    /// One fingerprint for the signing key of `upstream.auth` and of each tenant.
    public var signing: [String]
    /// A digest of all keys and rules of the upstream port.
    public var all: String
    /// A digest of the token rules and the number of keys. It depends on no secret, so it is the only value that nodes
    /// compare if gossip is unencrypted.
    public var layout: String

    public init(signing: [String], all: String, layout: String) {
        self.signing = signing
        self.all = all
        self.layout = layout
    }
}

/// What a peer has published about its keys and its clock.
public struct PeerKeysAndClock: Sendable {
    /// The fingerprints of the peer's keys for agents; nil if gossip is not encrypted.
    public var agentKeys: KeyFingerprints?
    /// The peer's `KeyFingerprints.layout`.
    public var keyLayout: String?
    public var hasNewKeys: Bool?
    /// How far the peer's clock is ahead of this node's.
    public var lead: ClockOffset?

    public init() {}
}

/// Compares this node's keys and clock with those of its peers.
public struct PeerConsistencyCheck: Sendable {
    /// Time by which clocks may differ. It can be generous, because tokens of devices are valid for a year.
    private static let clockTolerance: TimeAmount = .hours(1)
    /// If peers cannot compare their keys, new keys are not trusted for permanent decisions for this long. That gives
    /// an operator time to notice a wrong key.
    public static let probation = TimeAmount.hours(1)

    private let own: KeyFingerprints
    private let age: TimeAmount
    private let peers: [PeerKeysAndClock?]

    /// - Parameters:
    ///   - age: the time since this node got its keys.
    ///   - peers: nil for a peer that has published nothing.
    public init(own: KeyFingerprints, age: TimeAmount, peers: [PeerKeysAndClock?]) {
        self.own = own
        self.age = age
        self.peers = peers
    }

    public var clocksAgree: Bool { peers.allSatisfy { ($0?.lead ?? .zero).magnitude < Self.clockTolerance } }

    /// Whether all peers have the same keys and about the same time, so that they would also refuse a token that this
    /// node refuses.
    public var isComplete: Bool {
        clocksAgree
            && peers.allSatisfy { peer in
                if let keys = peer?.agentKeys { return keys.all == own.all }
                return peer?.keyLayout == own.layout && age >= Self.probation && peer?.hasNewKeys != true
            }
    }

    /// How far the slowest clock is behind that of this node.
    public var lag: TimeAmount {
        clocksAgree ? .zero : .seconds(UInt64(min(peers.reduce(0) { max($0, -($1?.lead?.seconds ?? 0)) }, 1e11)))
    }

    /// Whether all peers sign with the key that has this fingerprint. A peer that publishes no fingerprints counts if
    /// its `layout` equals this node's.
    public func allPeersSign(withFingerprint key: String) -> Bool {
        peers.allSatisfy { $0?.agentKeys?.signing.contains(key) ?? ($0?.keyLayout == own.layout) }
    }
}
