// SPDX-License-Identifier: MIT
// The health of a network listener's single targets: what its agent remembers, and what it reports to the nodes. Plain
// values without clock or sockets.

/// Identifies a target in a go away frame and in gossip. A collision only makes nodes prefer another agent.
public struct TargetDigest: Hashable, Sendable {
    fileprivate static let mask: UInt32 = 0xFF_FFFF

    let value: UInt32
}

extension TargetDigest {
    public init(_ target: NetworkTarget) {
        self.init(value: UInt32(truncatingIfNeeded: StableHash.of(target.description)) & Self.mask)
    }
}

/// An agent's report on one target. It is sent as a `TunnelNotice`.
public struct TargetHealth: Equatable, Sendable {
    public enum State: Sendable {
        case responds
        /// Dials time out, and none has ever succeeded. A client may have mistyped the target, so it is no problem.
        case unknown
        /// Dials time out, although the target has responded before, or the allowlist names it.
        case unresponsive
    }

    public let target: TargetDigest
    public let state: State
}

/// The targets of one listener whose dials time out.
///
/// A session for such a target would wait for the whole dial timeout before its node tries another agent. So the agent
/// reports the target, and nodes rank the agent as unhealthy for that target alone. The agent probes each target in the
/// table until it responds or expires. It never refuses a session because of the table: it may be the only agent.
public struct UnresponsiveTargets: Sendable {
    public static let limit: Int = FixedLimit.unresponsiveTargets.value
    public static let probeTimeout: TimeAmount = .seconds(2)
    public static let probeInterval: TimeAmount = .seconds(4)
    /// How long an `unknown` target is probed after its last session.
    private static let unknownLifetime: TimeAmount = .minutes(10)
    /// The same for a target that has responded before, but is not listed. Pods and workstations leave for good.
    private static let knownLifetime: TimeAmount = .minutes(60)
    private static let maxReached: Int = 1024

    private struct Entry: Sendable {
        /// `responds` until a dial has timed out.
        var reported: TargetHealth.State = .responds
        let isKnown: Bool
        let expiry: Deadline
    }

    private var entries: [NetworkTarget: Entry] = [:]
    private var reached: Set<NetworkTarget> = []

    public init() {}

    public var targets: [NetworkTarget] { Array(entries.keys) }

    public func contains(_ target: NetworkTarget) -> Bool { entries[target] != nil }

    /// The target has accepted or refused a connection.
    public mutating func didRespond(_ target: NetworkTarget) -> [TargetHealth] {
        if reached.count == Self.maxReached, !reached.contains(target) { reached.removeAll() }
        reached.insert(target)
        return remove(target)
    }

    /// A client has given up on a slow dial. Only a probe's timeout confirms that.
    /// - Parameter isListed: the allowlist names the target itself, not a range.
    public mutating func dialDidStall(_ target: NetworkTarget, isListed: Bool, now: Deadline) -> [TargetHealth] {
        let isKnown = isListed || reached.contains(target) || entries[target]?.isKnown == true
        let expiry: Deadline = isListed ? .distantFuture : now + (isKnown ? Self.knownLifetime : Self.unknownLifetime)

        var reports: [TargetHealth] = []
        if entries[target] == nil, entries.count == Self.limit {
            // Mistyped or retired targets must neither keep a database out of the table, nor displace it.
            guard let oldest = entries.min(by: { $0.value.expiry < $1.value.expiry }),
                oldest.value.expiry <= expiry, oldest.value.expiry < .distantFuture
            else { return [] }
            reports = remove(oldest.key)
        }

        entries[target] = Entry(reported: entries[target]?.reported ?? .responds, isKnown: isKnown, expiry: expiry)
        assert(entries.count <= Self.limit, "the table is bounded")
        return reports
    }

    /// A probe, or the dial of a session after `dialDidStall`, has timed out.
    public mutating func didTimeOut(_ target: NetworkTarget, now: Deadline) -> [TargetHealth] {
        guard let entry = entries[target] else { return [] }
        guard now < entry.expiry else { return remove(target) }

        let state: TargetHealth.State = entry.isKnown ? .unresponsive : .unknown
        entries[target]?.reported = state
        return state == entry.reported ? [] : [TargetHealth(target: TargetDigest(target), state: state)]
    }

    /// Returns the report that retracts an earlier one, if there was one.
    public mutating func remove(_ target: NetworkTarget) -> [TargetHealth] {
        guard let entry = entries.removeValue(forKey: target), entry.reported != .responds else { return [] }
        return [TargetHealth(target: TargetDigest(target), state: .responds)]
    }
}
