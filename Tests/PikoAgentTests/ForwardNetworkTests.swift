// SPDX-License-Identifier: MIT
// The decisions of `piko forward network`: routes, DNS answers, search domains, and held connects in virtual time.

import PikoCore
import Testing

@testable import PikoAgent

private func message(_ name: String, type: UInt8 = 1) -> [UInt8] {
    let labels: [UInt8] = name.split(separator: ".").flatMap { [UInt8($0.utf8.count)] + $0.utf8 }
    return [0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0] + labels + [0, 0, type, 0, 1]
}

private func query(_ bytes: [UInt8]) -> DNSQuery? { bytes.withUnsafeBytes { DNSQuery($0) } }

@Suite struct NetworkRouterTests {
    private func router(hosts: String = "", command: String = "", except: [String] = []) -> NetworkRouter {
        let names = LocalNames(
            resolverFile: "nameserver 10.0.0.53 # the router", hostsFile: hosts, hostName: "box", commandLine: command)
        return NetworkRouter(names: names, exceptions: NetworkExceptions(except))
    }

    private func route(_ address: String, _ port: UInt16, by router: NetworkRouter) -> NetworkRouter.Route {
        router.route(ofTCP: AddressAndPort(address: NumericAddress(address)!, port: port), mark: 0)
    }

    private func listener(_ target: String) -> NetworkRouter.Route { .listener(NetworkTarget(target)!) }

    @Test func aNameKeepsItsStandInAndTravelsAsThatName() throws {
        var router: NetworkRouter = router(except: ["*.own:5432"])
        func standIn(_ name: String) throws -> String {
            let answer: DNSQuery.Answer = router.answer(to: try #require(query(message(name))), now: .distantPast)
            return if case .address(let address) = answer { address.description } else { "" }
        }

        let (customer, own): (String, String) = (try standIn("DB.corp"), try standIn("warehouse.own"))
        #expect(try standIn("db.corp") == customer)
        #expect(route(customer, 5432, by: router) == listener("db.corp:5432"))
        #expect(route(own, 5432, by: router) == .excepted(NetworkTarget("warehouse.own:5432")!))
        #expect(route(own, 5433, by: router) == listener("warehouse.own:5433"))
    }

    @Test func aKeptAddressKeepsItsTargetWhenItsPortNumberIsReused() {
        var router: NetworkRouter = router()
        let port = AddressAndPort(address: NumericAddress("::1")!, port: 40_000)
        let targets: [String] = ["one.corp:1", "two.corp:2", "one.corp:1"]
        let marks: [UInt32] = targets.map { router.standIns.addPort(at: port, for: NetworkTarget($0)!) }
        #expect(marks.map { router.route(ofTCP: port, mark: $0) } == targets.map(listener))
        #expect(marks[0] == marks[2])
    }

    @Test func onlyExceptionsAndTheNameServerStayOnThisMachine() {
        let router: NetworkRouter = router(except: ["10.9.0.0/16", "fd00::9", "localhost:8080"])
        for address in ["10.9.1.1", "fd00::9", "127.0.0.1", "::1"] {
            #expect(route(address, 8080, by: router) == .direct)
        }
        #expect(route("10.8.1.1", 8080, by: router) == listener("10.8.1.1:8080"))
        #expect(route("127.0.0.1", 5432, by: router) == listener("localhost:5432"))
        #expect(route("10.0.0.53", 53, by: router) == .nameServer)
        #expect(route("10.0.0.54", 53, by: router) == listener("10.0.0.54:53"))
        #expect(route("10.8.1.1", 0, by: router) == .invalid)
    }

    @Test func theCommandLineChoosesAmongTheSpellingsOfAnAddress() {
        let hosts: String = "10.2.0.1 db.corp db\n10.2.0.2 a.corp b.corp\n"
        for (command, target) in [("", "db.corp:1"), ("psql -h db", "db:1"), ("psql -h 10.2.0.1", "10.2.0.1:1")] {
            #expect(route("10.2.0.1", 1, by: router(hosts: hosts, command: command)) == listener(target))
        }
        #expect(route("127.0.0.1", 1, by: router(command: "redis://127.0.0.1:1")) == listener("127.0.0.1:1"))
        #expect(route("10.2.0.2", 1, by: router(hosts: hosts)) == .ambiguous(names: ["a.corp", "b.corp"]))
    }

    @Test func aResponseRepeatsTheQuestion() throws {
        let sent: [UInt8] = message("Db.corp")
        let response: [UInt8] = try #require(query(sent)).response(with: .address(NumericAddress("10.2.0.1")!))
        #expect(response.prefix(12) == [0, 7, 0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0])
        #expect(response[12..<sent.count] == sent[12...])
        #expect(response[sent.count...] == [0xC0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 10, 2, 0, 1])

        #expect(query(response) == nil)
        for count in 0..<sent.count { #expect(query(Array(sent.prefix(count))) == nil) }
    }
}

@Suite struct SearchListTests {
    /// The result of the last query. The earlier ones must be denied.
    private func name(after queries: [String], domains: [String]) -> String? {
        var list = SearchList(domains: domains)
        for query in queries.dropLast() { #expect(list.name(behind: query, isExact: false, now: .distantPast) == nil) }
        return list.name(behind: queries[queries.count - 1], isExact: false, now: .distantPast)
    }

    @Test func theSecondQueryShowsTheName() {
        #expect(name(after: ["db.corp", "db"], domains: ["corp"]) == "db")
        #expect(name(after: ["db.corp", "db.corp.corp"], domains: ["corp"]) == "db.corp")
        #expect(name(after: ["db.example"], domains: ["corp"]) == "db.example")

        let pod: [String] = ["jobs.svc.cluster.local", "svc.cluster.local", "cluster.local"]
        let service: String = "db.shop.svc.cluster.local"
        #expect(name(after: pod.prefix(2).map { "\(service).\($0)" }, domains: pod) == service)
    }

    @Test func aQueryThatIsOnlyRepeatedIsTheName() {
        var list = SearchList(domains: ["corp"])
        let names: [String?] = [0, 10, 1000].map {
            list.name(behind: "db.corp", isExact: false, now: .distantPast + .milliseconds($0))
        }
        #expect(names == [nil, nil, "db.corp"])
    }
}

@Suite struct HeldConnectTests {
    private typealias Machine = HeldConnectStateMachine<String>
    private let start: Deadline = .distantPast

    private func text(_ action: Machine.Action) -> String {
        switch action {
        case .none: "none"
        case .release(let calls): "release \(calls.sorted().joined())"
        case .stall(let calls): "stall \(calls.sorted().joined())"
        case .acceptNextSYN: "accept"
        case .resetNextSYN: "reset"
        case .refuse(let calls): "refuse \(calls.sorted().joined())"
        case .abandon: "abandon"
        }
    }

    @Test func aRestartedCallReplacesTheEarlierOneAndDoesNotExtendTheHold() {
        var machine = Machine(now: start)
        for (call, thread) in [("a", Int32(1)), ("b", 2), ("c", 1)] {
            #expect(text(machine.callReceived(call, from: thread, now: start + .milliseconds(900))) == "none")
        }
        #expect(text(machine.timedOut(now: start + .milliseconds(900))) == "none")
        #expect(text(machine.timedOut(now: start + .seconds(1))) == "stall bc")
    }

    @Test(arguments: [true, false]) func aStalledSocketHasTimeForItsNextSYNWhenTheDialEnds(isOpen: Bool) {
        var machine = Machine(now: start)
        _ = machine.timedOut(now: start + .seconds(1))
        let action = machine.dialEnded(isOpen: isOpen, now: start + .seconds(17))
        #expect(text(action) == (isOpen ? "accept" : "reset"))

        let repeated = machine.callReceived("a", from: 1, now: start + .seconds(18))
        #expect(text(repeated) == (isOpen ? "release a" : "refuse a"))
        #expect(text(machine.timedOut(now: start + .seconds(32))) == "none" && !machine.isFinished)
        #expect(text(machine.timedOut(now: start + .seconds(60))) == (isOpen ? "abandon" : "none"))
        #expect(machine.isFinished)
    }

    @Test func aFailedDialRefusesTheHeldCall() {
        var machine = Machine(now: start)
        _ = machine.callReceived("a", from: 1, now: start)
        #expect(text(machine.dialEnded(isOpen: false, now: start)) == "refuse a")
        #expect(text(machine.dialEnded(isOpen: true, now: start)) == "none")
    }
}
