// SPDX-License-Identifier: MIT
// The pages that nodes select together are those of the whole fleet.

import TestSupport
import Testing

@testable import PikoCore
@testable import PikoDirectory

@Suite(.blocking) struct FleetShareTests {
    /// Agents share endpoints and names, and each listener has its own nodes.
    private func makeCluster(seed: UInt64) -> DirectoryCluster {
        var random = SeededRandomGenerator(seed: seed)
        func pick(_ count: Int) -> Int { Int.random(in: 0..<count, using: &random) }

        var cluster = DirectoryCluster(size: 1 + pick(5))
        for number in 0..<25 {
            var agent = FleetAgent(id: "\(number)")
            agent.name = ["", "Ann", "ben", "cy"][pick(4)]
            agent.version = ["", "0.9.0", "0.10.0"][pick(3)]
            for _ in 0...pick(3) {
                if pick(10) == 0 { agent.name = "another token" }
                let endpoint = "e\(pick(40))"
                let health: ServiceHealth = pick(6) == 0 ? .refuses : .healthy
                for _ in 0..<2 {
                    cluster.connect(agent, at: endpoint, to: "n\(pick(cluster.nodes.count))", health: health)
                }
            }
            if pick(8) == 0 { cluster.disconnect(agent.id) }
        }
        return cluster
    }

    @Test(arguments: 0..<UInt64(10))
    func sharesAddUpToEachPageOfTheWholeList(seed: UInt64) throws {
        let nodes = Array(makeCluster(seed: seed).nodes.values)
        let ids = Set(nodes.map(\.local.node))
        let whole = FleetTable(nodes.flatMap(\.local.connected))
        let filters = [
            "", "sort=-name", "sort=version", "sort=endpoints", "search=e1", "state=outdated", "state=healthy",
        ]

        for filter in filters {
            var cursor: String? = ""
            while let after = cursor {
                var fields = QueryFields(text: "limit=4&\(filter)".utf8)
                fields.append(name: "after", value: after)
                let query = try FleetQuery(fields)

                let shares = nodes.compactMap {
                    FleetShare($0.makeFleetShare(for: query, serverVersion: "0.10.0", contributors: ids).json)
                }
                let counts = shares.reduce(into: FleetCounts()) { $0.add($1.counts) }
                let merged = FleetTable(shares.flatMap { $0.candidates + $0.uncounted }).jsonFieldsOfPage(
                    for: query, serverVersion: "0.10.0", shares: (counts, Set(shares.flatMap(\.candidates).map(\.id))),
                    status: nodes[0].status(of:))

                let expected = whole.jsonFieldsOfPage(for: query, serverVersion: "0.10.0", status: nodes[0].status(of:))
                #expect(JSONValue.object(merged).text == JSONValue.object(expected).text, "\(fields.text)")
                #expect(shares.allSatisfy { $0.candidates.count <= 5 })
                cursor = JSONValue.object(expected)["next"]?.string
            }
        }
    }

    @Test func onlyTheNodesOfASettledEndpointAreAsked() {
        var cluster = DirectoryCluster(size: 5)
        func asked() -> Set<String>? { cluster.nodes["n0"]?.nodes(knowing: ["db"], now: cluster.now) }

        for node in ["n1", "n3"] { cluster.connect(FleetAgent(id: node), at: "db", to: node) }
        #expect(asked() == nil)
        cluster.run(seconds: 3)
        #expect(asked() == ["n1", "n3"])
        cluster.disconnect("n3")
        cluster.run(seconds: 60)
        #expect(asked() == nil, "only n3 lists its offline agent")
    }
}
