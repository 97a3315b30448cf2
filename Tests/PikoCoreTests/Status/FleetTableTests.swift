// SPDX-License-Identifier: MIT
// Pages of lists, and the rows of the fleet table.

import TestSupport
import Testing

@testable import PikoCore

@Suite(.blocking) struct FleetTests {
    @Test("the pages of a list have each row once, in order, even if rows have the same cursor", arguments: 1...20)
    func pages(seed: Int) throws {
        var random = SeededRandomGenerator(seed: UInt64(seed))
        let rows = (0..<200).map { _ in random.next() % 150 }
        let descending = seed % 2 == 0
        var query = try ListQuery(["limit": "\(seed)"])
        var seen: [UInt64] = []
        repeat {
            let page = query.page(of: rows, descending: descending, cursor: ListQuery.fixedWidthSortKey)
            #expect(page.total == 200 && page.rows.dropFirst(seed - 1).allSatisfy { $0 == page.rows.last })
            seen += page.rows
            query.after = page.next
        } while query.after != nil
        #expect(seen == (descending ? rows.sorted(by: >) : rows.sorted()))
    }

    private func agent(_ id: String, _ name: String, _ endpoint: String, _ edit: (inout FleetAgent) -> Void = { _ in })
        -> FleetAgent
    {
        var agent = FleetAgent(id: id)
        (agent.name, agent.endpoints, agent.version) = (name, [endpoint], "0.10.0")
        edit(&agent)
        return agent
    }

    private func ids(_ parts: [FleetAgent], _ query: QueryFields = [:]) throws -> [String] {
        let page = JSONValue.object(
            FleetTable(parts).jsonFieldsOfPage(for: try FleetQuery(query), serverVersion: "0.10.0"))
        return page["agents"]?.elements?.compactMap { $0["id"]?.string } ?? []
    }

    @Test("the parts of an agent add up, also after they passed between nodes")
    func parts() throws {
        let one = agent("a", "acme", "web") { ($0.nodes, $0.since, $0.roundTrip, $0.load.bytes) = (["n1"], 9, 70, 1) }
        let two = agent("a", "acme", "db") { ($0.nodes, $0.since, $0.roundTrip, $0.load.bytes) = (["n2"], 5, 90, 2) }
        let closed = agent("a", "acme", "old") { $0.isOnline = false }
        let sent = try #require(JSONValue(parsing: Array(two.json.text.utf8)).flatMap { FleetAgent($0) })
        let whole = agent("a", "acme", "web") {
            ($0.endpoints, $0.nodes, $0.since, $0.roundTrip, $0.load.bytes) = (["web", "db"], ["n1", "n2"], 5, 70, 3)
        }
        #expect(FleetTable([closed, one, sent, closed]).agents == [whole])
    }

    @Test("an agent that restarts has one row, and another agent with its token does not hide it")
    func restarts() throws {
        let first = agent("1", "acme", "web") { ($0.isOnline, $0.since) = (false, 10) }
        let second = agent("2", "acme", "web") { ($0.isOnline, $0.since) = (false, 20) }
        #expect(try ids([first, second]) == ["2"])
        #expect(try ids([first, second, agent("3", "acme", "web")]) == ["3"])
        #expect(try ids([first, agent("4", "acme", "db"), agent("5", "other", "web")], ["state": "offline"]) == ["1"])
    }

    @Test("versions and addresses sort by their numbers, and unmeasured agents come last")
    func order() throws {
        let parts = [
            agent("a", "a", "e1") { ($0.address, $0.roundTrip) = ("10.0.0.10", 900) },
            agent("b", "b", "e2") { ($0.version, $0.address, $0.roundTrip) = ("0.9.1", "10.0.0.9", 10_000) },
            agent("c", "c", "e3") { ($0.version, $0.address) = ("", "::1") },
            agent("d", "d", "e4") { ($0.version, $0.address, $0.roundTrip) = ("0.10.0-rc1", "9.0.0.1", 5) },
        ]
        #expect(try ids(parts, ["state": "outdated", "sort": "version"]) == ["c", "b", "d"])
        #expect(try ids(parts, ["sort": "addr"]) == ["d", "b", "a", "c"])
        #expect(try ids(parts, ["sort": "-round_trip"]) == ["b", "a", "d", "c"])
        #expect(try ids(parts, ["sort": "round_trip"]) == ["d", "a", "b", "c"])
        #expect(try ids(parts, ["search": "E2"]) == ["b"])
    }

    @Test("the rate of a tunnel is that of the last minute")
    func rate() {
        var meter = RateMeter(now: 0)
        for second in stride(from: 10, through: 100, by: 10) {
            meter.recordSample(UInt64(second) * 500, now: .at(second * 1000))
        }
        #expect(meter.bytesPerSecond(50_000, now: 100_000) == 500)
        for second in stride(from: 110, through: 170, by: 10) { meter.recordSample(50_000, now: .at(second * 1000)) }
        #expect(meter.bytesPerSecond(50_000, now: 170_000) == 0)
    }
}
