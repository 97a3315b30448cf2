// SPDX-License-Identifier: MIT
// The connected agents of one node, as peers poll them for the event stream. A plain value.

public struct NodeAgentsReport: Sendable {
    public let node: String
    /// A version tag, like an ETag, that changes whenever the node's tunnels change. Empty for a silent node.
    public var stamp = ""
    /// The node's agents; nil if they have not changed since the stamp in the query, or are unknown.
    public var agents: [FleetAgent]?
    /// If set, `agents` covers only these ids. The others have not changed since the stamp in the query.
    public var changed: Set<String>?
    /// The node drains, so its agents move to other nodes.
    public var isLeaving = false
    /// The node has not answered. The agents of its last report count as connected for as long as gossip lists the node
    /// as active.
    public var isSilent = false

    public init(node: String, agents: [FleetAgent]?) {
        self.node = node
        self.agents = agents
    }

    public var json: JSONValue {
        .object([
            ("stamp", .text(stamp)), ("leaving", .flag(isLeaving)),
            ("agents", agents.map { .list($0.map(\.json)) } ?? .null),
            ("changed", changed.map { .list($0.map(JSONValue.text)) } ?? .null),
        ])
    }

    public init?(_ json: JSONValue, of node: String) {
        guard let stamp = json["stamp"]?.string, case .flag(let isLeaving)? = json["leaving"] else { return nil }
        self.init(node: node, agents: json["agents"]?.elements?.compactMap { FleetAgent($0) })
        self.stamp = stamp
        self.isLeaving = isLeaving
        changed = json["changed"]?.elements.map { Set($0.compactMap(\.string)) }
    }
}

extension FleetTable {
    /// Merges the parts that have the same agent id and tenant. The tenant matters because the listeners of one process
    /// can have tokens of different tenants.
    public static func mergedByTenant(_ parts: some Sequence<FleetAgent>) -> [FleetAgent] {
        Dictionary(grouping: parts, by: \.tenant).values.flatMap { mergedByAgentID($0) }
    }
}
