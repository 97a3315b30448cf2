// SPDX-License-Identifier: MIT
// The states of all endpoints, as `/status/endpoints` and as metrics. Pure.

import PikoCore
import PikoDirectory
import PikoRuntime

struct EndpointQuery: Sendable {
    private let query: QueryFields
    private let list: ListQuery
    /// The states to list; empty for all.
    private var states: [EndpointState] = []

    init(_ query: QueryFields) throws(InvalidParameter) {
        self.query = query
        list = try ListQuery(query)

        guard let names = query["state"], !names.isEmpty else { return }
        for name in names.split(separator: ",", omittingEmptySubsequences: false).map(String.init) {
            guard let state = EndpointState(rawValue: name) else {
                let all = EndpointState.allCases.map(\.rawValue).joined(separator: ", ")
                throw InvalidParameter("state", expected: "one of \(all)", got: name)
            }
            states.append(state)
        }
    }

    func makeListResponse(of statuses: [String: EndpointStatus], publicEndpoints exposed: EndpointExposureSnapshot)
        -> HTTPResponse
    {
        let found = Array(statuses).filter { row in
            (states.isEmpty || states.contains(row.value.state)) && list.searchTermMatches([row.key])
        }
        func json(_ row: (key: String, value: EndpointStatus)) -> JSONValue {
            let plain = row.value.json(of: row.key)
            guard exposed.contains(row.key), case .object(let fields) = plain else { return plain }
            return .object(fields + [("public", .flag(true))])
        }
        return .paginated(list.page(of: found) { $0.key }, for: query) { .list($0.map(json)) }
    }
}

extension PrometheusText {
    /// - Parameter limit: the maximum number of per-endpoint series (`metrics.endpoints`). Endpoints in the worst
    ///   states come first, and the series are shared fairly between owners.
    mutating func add(endpointStates directory: EndpointDirectory, limit: Int, owner: (String) -> FairShareOwner) {
        let states = directory.statuses(of: directory.faultyEndpoints)
        let groups = Dictionary(grouping: states.keys) { states[$0]?.state }
        begin("piko_endpoints", .gauge, "Endpoints of the cluster, by state.")
        for state in EndpointState.allCases { sample([("state", state.rawValue)], directory.stateCounts[state] ?? 0) }

        begin(
            "piko_endpoint_state_since_seconds", .gauge,
            "The state of each endpoint that is not online, and when it began, in seconds since 1970.")
        let impaired = EndpointState.allCases.dropFirst().reversed().flatMap { groups[$0]?.sorted() ?? [] }
        for endpoint in impaired.interleaved(by: owner).prefix(limit) {
            guard let status = states[endpoint] else { continue }
            sample([("endpoint", endpoint), ("state", status.state.rawValue)], status.since?.wholeUnixSeconds ?? 0)
        }
    }
}
