// SPDX-License-Identifier: MIT
// The totals of `/status/fleet`. Each node counts its share, and one adds them up. Plain values.

package struct FleetCounts: Sendable {
    /// The agents that match `search`, by state.
    private(set) var states: [EndpointState: Int] = [:]
    private var outdated: Int = 0
    /// Those that also match `state`.
    private(set) var selected: Int = 0

    package init() {}

    package mutating func record(_ state: EndpointState, isOutdated: Bool, isSelected: Bool) {
        states[state, default: 0] += 1
        if isOutdated { outdated += 1 }
        if isSelected { selected += 1 }
    }

    package mutating func add(_ other: FleetCounts) {
        states.merge(other.states, uniquingKeysWith: +)
        outdated += other.outdated
        selected += other.selected
    }

    /// The response's field `counts`.
    var totalsJSON: JSONValue {
        let offline = states[.offline] ?? 0
        let totals = [("online", states.values.reduce(0, +) - offline), ("offline", offline), ("outdated", outdated)]
        return .object(totals.map { ($0, .number(UInt64($1))) })
    }

    /// The form in which nodes exchange it.
    package var json: JSONValue {
        .object([
            ("states", EndpointState.countsAsJSON(states)), ("outdated", .number(UInt64(outdated))),
            ("selected", .number(UInt64(selected))),
        ])
    }

    package init?(_ json: JSONValue) {
        // A peer's numbers are clamped, so that sums cannot overflow.
        func count(_ value: JSONValue?) -> Int { Int(UInt32(clamping: value?.unsigned ?? 0)) }

        guard let all = json["states"] else { return nil }
        for state in EndpointState.allCases { states[state] = count(all[state.rawValue]) }
        outdated = count(json["outdated"])
        selected = count(json["selected"])
    }
}

/// Parses each of a fleet's few versions once.
package struct VersionRanks {
    private let own: String
    private var known: [String: (rank: String, isOutdated: Bool)] = [:]

    package init(serverVersion: String) { own = FleetTable.sortKey(ofVersion: serverVersion) }

    /// - Returns: `rank` sorts like the version.
    package mutating func lookUp(_ version: String) -> (rank: String, isOutdated: Bool) {
        if let result = known[version] { return result }
        let rank = FleetTable.sortKey(ofVersion: version)
        known[version] = (rank, rank < own)
        return (rank, rank < own)
    }
}
