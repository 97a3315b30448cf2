// SPDX-License-Identifier: MIT
// Which services count as ill, and who gets requests then.

import TestSupport
import Testing

@testable import PikoCluster
@testable import PikoCore

@Suite struct ServiceHealthTests {
    /// The state after each result: `+` passes or is healthy, `-` fails or is unhealthy, `?` is unchecked, and `!` is a
    /// stop of the service.
    private func states(_ results: String) -> String {
        var plan = HealthCheckSchedule()
        return String(
            results.map { result -> Character in
                if result == "!" {
                    plan.serviceDidStop()
                } else {
                    _ = plan.recordResult(result == "+" ? .healthy : .fails(503))
                }
                return plan.health == .healthy ? "+" : plan.health == .unchecked ? "?" : "-"
            })
    }

    @Test("a service is healthy after its first good check, and after three in a row once it has failed")
    func plan() {
        #expect(states("+") == "+")
        #expect(states("-+++") == "???+")
        #expect(states("+---+++") == "+++---+")
        #expect(states("---+---+---+") == "??----------")
        #expect(states("+-+-+-+") == "+++++--", "single good checks do not end a series of failures")
        #expect(states("+--+++--") == "++++++++")
        #expect(states("+!+++") == "+???+")
        var plan = HealthCheckSchedule()
        let waits = [ServiceHealth.healthy, .refuses, .isSilent, .healthy, .healthy, .healthy].map {
            plan.recordResult($0)
        }
        #expect(waits == [10_000, 1_000, 1, 1_000, 1_000, 10_000])
    }

    @Test("health is a path, a URL or tcp")
    func targets() {
        let origin = ConfiguredURL(host: "localhost", port: 9000)
        #expect(HealthTarget("tcp") == .tcp)
        #expect(HealthTarget("/a/?b=http://c") == .request(target: "/a/?b=http://c", origin: nil))
        #expect(HealthTarget("http://localhost:9000/a/?b") == .request(target: "/a/?b", origin: origin))
        #expect(HealthTarget("http://localhost:9000?b") == .request(target: "/?b", origin: origin))
        for text in ["", "healthz", "localhost:9000/a", "ftp://a/b", "http://:9000/a", "/a b", "/a#b", "http://u@a/"] {
            #expect(HealthTarget(text) == nil, "\(text)")
        }
    }

    @Test("the response to a check gives the health")
    func statuses() {
        #expect(ServiceHealth(status: 302, cause: nil) == .healthy)
        #expect(ServiceHealth(status: 502, cause: .refused) == .refuses)
        #expect(ServiceHealth(status: 502, cause: nil) == .fails(502), "the service itself has answered")
    }

    @Test("one client alone cannot make a service come last")
    func clients() {
        var failed = PassiveHealthCheck()
        let (one, two) = (NumericAddress("192.0.2.1"), NumericAddress("192.0.2.2"))
        let answers = [(one, 0), (one, 1), (two, 2), (one, 20_000)].map {
            failed.recordFailure(of: $0, now: .at($1))
        }
        #expect(answers == [false, false, true, false])
    }

    @Test("ill tunnels are selected only if there is no other, and agents that a browser knows are preferred")
    func selection() {
        var table = UpstreamTable()
        let ids = (1...3).map { TunnelID(loop: 0, session: $0) }
        let marks = ["a", "b", "c"].compactMap { StickyAgentID(String(repeating: $0, count: 16)) }
        for (id, mark) in zip(ids, marks) { table.add(id, endpoint: "shop", agent: mark) }
        func selected(_ agents: [StickyAgentID] = [], excluding tried: [TunnelID] = []) -> Set<TunnelID> {
            var all: Set<TunnelID> = []
            for _ in 0..<9 {
                let id = table.select(endpoint: "shop", preferredLoop: nil, preferring: agents, excluding: tried)
                if let id { all.insert(id) }
            }
            return all
        }
        #expect(selected([marks[1]]) == [ids[1]])
        #expect(selected([marks[1]], excluding: [ids[1]]) == [ids[0], ids[2]])
        table.update(ids[1], to: .after(.health(.refuses)))
        #expect(selected([marks[1]]) == [ids[0], ids[2]])
        #expect(!table.marks(of: "shop").contains(.unhealthy))
        for id in ids { table.update(id, to: .after(.health(.refuses))) }
        #expect(selected() == Set(ids))
        #expect(table.marks(of: "shop").contains(.unhealthy))
    }

    @Test("requests go to nodes with services that are well, and to the one that has the browser's agent")
    func cluster() throws {
        var view = ClusterView(localID: "me")
        for id in ["one", "two"] {
            view.apply(.added(id: id))
            view.apply(.proxyAddress(id: id, "\(id):1"))
            view.apply(.adminAddress(id: id, "\(id):2"))
            view.apply(.endpoint(id: id, endpoint: "shop", listeners: 1))
        }
        var random = SystemRandomNumberGenerator()
        let mark = try #require(StickyAgentID("aaaaaaaabbbbcccc"))
        func selected(_ agents: [StickyAgentID] = []) -> Set<String> {
            Set((0..<40).compactMap { _ in view.select(endpoint: "shop", preferring: agents, using: &random)?.id })
        }
        view.apply(.mark(id: "two", endpoint: "shop", .agent(mark), isSet: true))
        #expect(selected([mark]) == ["two"])
        view.apply(.draining(id: "one", true))
        #expect(selected() == ["two"])
        view.apply(.draining(id: "one", false))
        #expect(selected() == ["one", "two"])
        view.apply(.mark(id: "two", endpoint: "shop", .unhealthy, isSet: true))
        #expect(selected([mark]) == ["one"])
        view.apply(.mark(id: "one", endpoint: "shop", .unhealthy, isSet: true))
        #expect(selected() == ["one", "two"])
        view.apply(.mark(id: "one", endpoint: "shop", .draining, isSet: true))
        #expect(selected() == ["one"], "an agent that stops comes before an unhealthy service")
    }

    @Test("a service that recovers gets its share of the requests, not all of them")
    func recovery() {
        var table = UpstreamTable()
        let ids = (1...2).map { TunnelID(loop: 0, session: $0) }
        for id in ids { table.add(id, endpoint: "shop") }
        table.update(ids[1], to: .after(.health(.refuses)))
        for _ in 0..<100 { _ = table.select(endpoint: "shop", preferredLoop: nil, excluding: []) }
        table.update(ids[1], to: .after(.health(.healthy)))
        let next = (0..<10).map { _ in table.select(endpoint: "shop", preferredLoop: nil, excluding: []) }
        #expect(next.filter { $0 == ids[1] }.count == 5)
    }

    private func mark(process: Character, route: Character = "r", service: Character) throws -> StickyAgentID {
        let long = { (letter: Character) in "+/" + String(repeating: letter, count: 20) }
        return try #require(StickyAgentID(process: long(process), route: long(route), service: long(service)))
    }

    @Test("a browser stays with its service: with its agent while that stops, then with the replacement")
    func replacement() throws {
        let (old, new, other) = try (
            mark(process: "a", service: "x"), mark(process: "b", service: "x"), mark(process: "c", service: "y")
        )
        let ids = (1...3).map { TunnelID(loop: 0, session: $0) }
        var table = UpstreamTable()
        func selected(_ agents: [StickyAgentID]) -> Set<TunnelID?> {
            Set((0..<6).map { _ in table.select(endpoint: "a", preferredLoop: nil, preferring: agents, excluding: []) })
        }
        for (id, mark) in zip(ids, [old, new, other]) { table.add(id, endpoint: "a", agent: mark) }
        #expect(selected([old]) == [ids[0]], "two services can have the same id")
        #expect(selected([old, other]) == [ids[2]], "the newest choice wins")
        table.update(ids[0], to: .after(.health(.stopping)))
        #expect(selected([old]) == [ids[1]])
        table.remove(ids[1])
        #expect(selected([old]) == [ids[0]])
        #expect(selected([]) == [ids[2]])
        table.update(ids[2], to: .after(.health(.refuses)))
        #expect(selected([]) == [ids[0]])
        #expect(table.marks(of: "a") == [.unhealthy, .draining, .agent(old)])
    }

    @Test("a browser remembers one agent for each route")
    func cookie() throws {
        let (one, two) = try (mark(process: "a", service: "x"), mark(process: "b", service: "y"))
        let api = try mark(process: "c", route: "s", service: "z")
        #expect(
            one.makeSetCookieLines(updating: [one, api]).isEmpty
                && api.makeSetCookieLines(updating: [one, api]).isEmpty)
        #expect(
            two.makeSetCookieLines(updating: [one, api]).text.hasPrefix("set-cookie: __Host-piko-agents=\(api).\(two);")
        )
        #expect(one.makeSetCookieLines(updating: [one, two]).text.hasPrefix("set-cookie: __Host-piko-agents=\(one);"))
    }
}
