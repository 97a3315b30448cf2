// SPDX-License-Identifier: MIT
// The events of `GET /events`, and their text. Pure.

import PikoCore
import PikoDirectory

enum ClusterEvent: Equatable, Sendable {
    /// The full state, which each stream gets first. `silent` lists the nodes that have not reported their agents.
    case state(tenants: [String], agents: [FleetAgent], endpoints: [String: EndpointStatus], silent: [String])
    case change(ChangeFeed.Change)
    case tenantAdded(String)
    case tenantRemoved(String)

    /// The data repeats the type, so that a client can read the `data` lines alone.
    var text: String {
        let (type, fields) = content
        return "event: \(type)\ndata: \(JSONValue.object([("type", .text(type))] + fields).text)\n\n"
    }

    private var content: (String, [(String, JSONValue)]) {
        switch self {
        case .state(let tenants, let agents, let endpoints, let silent):
            let rows = JSONValue.list(agents.map(Self.json))
            let fields = [("tenants", Self.sortedList(tenants)), ("agents", rows), ("silent", Self.sortedList(silent))]
            return ("state", fields + [EndpointStatus.endpointStatesField(endpoints)])
        case .change(.agentConnected(let agent, let endpoints)):
            return ("agent_connected", [("agent", Self.json(agent)), EndpointStatus.endpointStatesField(endpoints)])
        case .change(.agentDisconnected(let agent, let endpoints)):
            return ("agent_disconnected", [("agent", Self.json(agent)), EndpointStatus.endpointStatesField(endpoints)])
        case .change(.endpointChanged(let endpoint, let status)):
            return ("endpoint_changed", [EndpointStatus.endpointStatesField([endpoint: status])])
        case .change(.endpointRemoved(let endpoint)): return ("endpoint_removed", [("endpoint_id", .text(endpoint))])
        case .tenantAdded(let id): return ("tenant_added", [("tenant_id", .text(id))])
        case .tenantRemoved(let id): return ("tenant_removed", [("tenant_id", .text(id))])
        }
    }

    private static func sortedList(_ texts: some Sequence<String>) -> JSONValue {
        .list(texts.sorted().map { .text($0) })
    }

    static func json(_ agent: FleetAgent) -> JSONValue { .object(fields(of: agent)) }

    static func fields(of agent: FleetAgent) -> [(String, JSONValue)] {
        [
            ("id", .text(agent.id)), ("name", .text(agent.name)), ("tenant_id", .text(agent.tenant)),
            ("addr", .text(agent.address)), ("version", .text(agent.version)),
            ("since", .number(agent.since.wholeUnixSeconds)),
            ("endpoints", sortedList(agent.endpoints)),
        ]
    }
}
