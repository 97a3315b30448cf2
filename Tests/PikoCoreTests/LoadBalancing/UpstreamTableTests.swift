// SPDX-License-Identifier: MIT
// Selecting tunnels: in turn, without those already tried, and by loop. No sockets, no clock.

import PikoCore
import TestSupport
import Testing

@Suite struct UpstreamTableTests {
    private func table(_ loops: [Int]) -> (UpstreamTable, [TunnelID]) {
        var table = UpstreamTable()
        let ids = loops.enumerated().map { TunnelID(loop: $1, session: UInt64($0)) }
        for id in ids { table.add(id, endpoint: "web") }
        return (table, ids)
    }

    @Test("select: two tunnels are used in turn")
    func turns() {
        var (table, ids) = table([0, 1])
        let chosen = (0..<6).map { _ in table.select(endpoint: "web", preferredLoop: nil, excluding: []) }
        #expect(chosen == [ids[0], ids[1], ids[0], ids[1], ids[0], ids[1]])
    }

    @Test("select: a removed tunnel is not selected again")
    func removed() {
        var (table, ids) = table([0, 1])
        let (first, again) = (table.remove(ids[0]), table.remove(ids[0]))
        #expect(first == "web")
        #expect(again == nil)
        for _ in 0..<4 { #expect(table.select(endpoint: "web", preferredLoop: nil, excluding: []) == ids[1]) }
        table.remove(ids[1])
        #expect(table.select(endpoint: "web", preferredLoop: nil, excluding: []) == nil)
        #expect(table.endpointCount == 0)
    }

    @Test("select: a connection that cannot change loops only gets tunnels of its own loop, in turn")
    func bound() {
        var (table, ids) = table([0, 1, 1])
        let chosen = (0..<4).map { _ in table.select(endpoint: "web", preferredLoop: 1, isBound: true, excluding: []) }
        #expect(chosen == [ids[1], ids[2], ids[1], ids[2]])
        #expect(table.select(endpoint: "web", preferredLoop: 2, isBound: true, excluding: []) == nil)
        #expect(table.select(endpoint: "web", preferredLoop: 0, isBound: true, excluding: [ids[0]]) == nil)
        #expect(table.loops(of: "web") == [0, 1, 1])
        #expect(table.loops(of: "other") == [])
    }

    @Test("select: a tunnel that was tried is not selected again")
    func exclusion() {
        var (table, ids) = table([0, 0])
        #expect(table.select(endpoint: "web", preferredLoop: nil, excluding: [ids[0]]) == ids[1])
        #expect(table.select(endpoint: "web", preferredLoop: nil, excluding: ids) == nil)
        #expect(table.select(endpoint: "other", preferredLoop: nil, excluding: []) == nil)
    }

    @Test("select: tunnels on the connection's own loop are preferred, up to a limit")
    func preferredLoop() {
        var (table, ids) = table([0, 1])
        var counts: [TunnelID: Int] = [:]
        for _ in 0..<100 { counts[table.select(endpoint: "web", preferredLoop: 0, excluding: [])!, default: 0] += 1 }
        #expect(counts[ids[0]]! - counts[ids[1]]! <= Int(UpstreamTable.preferredLoopAdvantage))
        #expect(counts[ids[0]]! >= counts[ids[1]]!)
    }

    @Test("count: it matches the tunnels that can be selected")
    func count() {
        var (table, ids) = table([0, 1])
        table.add(TunnelID(loop: 0, session: 7), endpoint: "MyShop")
        #expect(table.count(endpoint: "web") == 2 && table.count(endpoint: "web", excluding: [ids[0]]) == 1)
        #expect(table.count(endpoint: "MyShop") == 1 && table.count(endpoint: "myshop") == 0)
    }

    @Test("trail: a request stops at a node that it has already passed, or if the list is too long")
    func trail() {
        for (list, expected) in [
            ("", false), ("a", true), ("b", false), ("b, a", true), ("aa,ab", false), (" b ,a ", true),
            (String(repeating: "b,", count: 257), true),
        ] {
            let bytes = Array(list.utf8)
            #expect(bytes.withUnsafeBytes { NodeTrail.ends($0, at: "a") } == expected, "\(list)")
        }
    }

    @Test("add: a new tunnel gets its share of requests, not a backlog")
    func late() {
        var (table, _) = table([0])
        for _ in 0..<50 { _ = table.select(endpoint: "web", preferredLoop: nil, excluding: []) }
        let newcomer = TunnelID(loop: 1, session: 9)
        table.add(newcomer, endpoint: "web")
        let chosen = (0..<10).compactMap { _ in table.select(endpoint: "web", preferredLoop: nil, excluding: []) }
        #expect(chosen.filter { $0 == newcomer }.count == 5)
        #expect(table.listeners == ["web": 2])
    }

    @Test("an HTTP request gets a tunnel of a TCP service only if the endpoint has no other")
    func preference() {
        var table = UpstreamTable()
        let tcp = TunnelID(loop: 0, session: 1), http = TunnelID(loop: 1, session: 2)
        table.add(tcp, endpoint: "a", service: .tcp)
        #expect(table.select(endpoint: "a", preferredLoop: 0, excluding: []) == tcp && table.loops(of: "a") == [0])
        table.add(http, endpoint: "a", service: .http)
        for _ in 0..<4 { #expect(table.select(endpoint: "a", preferredLoop: 0, excluding: []) == http) }
        #expect(table.loops(of: "a") == [1] && table.count(endpoint: "a") == 2)
        #expect(table.select(endpoint: "a", preferredLoop: 0, isBound: true, excluding: []) == nil)
        #expect(table.select(endpoint: "a", preferredLoop: 0, excluding: [http]) == tcp)
    }

    @Test("an HTTP request reaches the TCP service of an endpoint that has a UDP service, too")
    func besideUDP() {
        var table = UpstreamTable()
        let tcp = TunnelID(loop: 0, session: 1)
        table.add(tcp, endpoint: "a", service: .tcp)
        table.add(TunnelID(loop: 0, session: 2), endpoint: "a", service: .udp)
        #expect(table.select(endpoint: "a", preferredLoop: nil, excluding: []) == tcp)
    }

    @Test("a TCP client never gets a tunnel of an HTTP service, nor an undeclared one if it must be declared")
    func protocols() {
        var table = UpstreamTable()
        let http = TunnelID(loop: 0, session: 1), silent = TunnelID(loop: 0, session: 2)
        table.add(http, endpoint: "a", service: .http)
        let select = { (table: inout UpstreamTable, isStrict: Bool) in
            table.select(endpoint: "a", preferredLoop: nil, filter: .init(.tcp, isStrict: isStrict), excluding: [])
        }
        #expect(select(&table, false) == nil)
        table.add(silent, endpoint: "a")
        #expect(select(&table, false) == silent && select(&table, true) == nil)
        let tcp = TunnelID(loop: 0, session: 3)
        table.add(tcp, endpoint: "a", service: .tcp)
        #expect(select(&table, true) == tcp)
    }
}
