// SPDX-License-Identifier: MIT
// What a network listener remembers of its targets, and how a node ranks it for each.

import TestSupport
import Testing

@testable import PikoCore

@Suite struct UnresponsiveTargetsTests {
    private let database = NetworkTarget("db.corp:5432")!
    private let start = Deadline(uptime: .seconds(100))

    private func states(_ reports: [TargetHealth]) -> [TargetHealth.State] { reports.map(\.state) }

    @Test func aClientThatGivesUpCausesNoReportUnlessAProbeTimesOutToo() {
        var table = UnresponsiveTargets()
        #expect(table.didRespond(database).isEmpty)
        #expect(table.dialDidStall(database, isListed: false, now: start).isEmpty)
        #expect(table.didRespond(database).isEmpty && table.targets.isEmpty)

        _ = table.dialDidStall(database, isListed: true, now: start)
        #expect(states(table.didTimeOut(database, now: start)) == [.unresponsive])
        #expect(table.didTimeOut(database, now: start + .days(30)).isEmpty && table.contains(database))
        #expect(states(table.didRespond(database)) == [.responds])
    }

    @Test func aTargetThatNeverRespondedIsNoProblemAndExpires() {
        var table = UnresponsiveTargets()
        _ = table.dialDidStall(database, isListed: false, now: start)
        #expect(states(table.didTimeOut(database, now: start)) == [.unknown])
        #expect(states(table.didTimeOut(database, now: start + .minutes(10))) == [.responds])
        #expect(table.targets.isEmpty)
    }

    @Test func aTargetInARangeThatHasLeftForGoodIsAProblemForAnHour() {
        var table = UnresponsiveTargets()
        _ = table.didRespond(database)
        _ = table.dialDidStall(database, isListed: false, now: start)
        #expect(states(table.didTimeOut(database, now: start)) == [.unresponsive])
        #expect(table.didTimeOut(database, now: start + .minutes(59)).isEmpty)
        #expect(states(table.didTimeOut(database, now: start + .minutes(60))) == [.responds])
        #expect(table.targets.isEmpty)
    }

    @Test(arguments: [false, true]) func retiredTargetsDoNotKeepADatabaseOutOfTheTable(isListed: Bool) {
        var table = UnresponsiveTargets()
        for target in (1...UnresponsiveTargets.limit).map({ NetworkTarget(host: "10.0.0.\($0)", port: 22)! }) {
            _ = table.didRespond(target)
            _ = table.dialDidStall(target, isListed: false, now: start)
        }

        let mistyped = NetworkTarget("db.crop:5432")!
        _ = table.didRespond(database)
        _ = table.dialDidStall(database, isListed: isListed, now: start + .seconds(1))
        _ = table.dialDidStall(mistyped, isListed: false, now: start + .seconds(2))
        #expect(table.contains(database) && !table.contains(mistyped))
    }

    @Test func mistypedTargetsDoNotDisplaceAListedOne() {
        var table = UnresponsiveTargets()
        var reported: Set<TargetDigest> = []
        for port in UInt16(1)...200 {
            let isDatabase = port == 100
            let target = isDatabase ? database : NetworkTarget(host: "10.0.0.1", port: port)!
            let reports = table.dialDidStall(target, isListed: isDatabase, now: start)
            for report in reports + table.didTimeOut(target, now: start) {
                #expect(TunnelNotice(code: TunnelNotice.target(report).code) == .target(report))
                if report.state == .responds { reported.remove(report.target) } else { reported.insert(report.target) }
            }
        }
        #expect(table.contains(database) && table.targets.count == UnresponsiveTargets.limit)
        #expect(reported == Set(table.targets.map(TargetDigest.init)))
    }

    @Test func onlySessionsForThatTargetGoToTheStandby() {
        let primary = TunnelID(loop: 0, session: 1)
        let standby = TunnelID(loop: 0, session: 2)
        var table = UpstreamTable()
        table.add(primary, endpoint: "acme", service: .network)
        table.add(standby, endpoint: "acme", service: .network, condition: .after(isStandby: true))
        table.update(primary, to: .after(.target(TargetHealth(target: TargetDigest(database), state: .unresponsive))))

        func select(_ target: String) -> TunnelID? {
            var filter = TunnelFilter(.network)
            filter.target = NetworkTarget(target).map(TargetDigest.init)
            return table.select(endpoint: "acme", preferredLoop: nil, filter: filter, excluding: [])
        }
        #expect(select("db.corp:5432") == standby && select("db.corp:22") == primary)

        let mark = EndpointGossipAttribute.target(TargetDigest(database), .standby)
        #expect(table.marks(of: "acme").contains(mark) && EndpointGossipAttribute(text: mark.text) == mark)
        table.remove(standby)
        #expect(select("db.corp:5432") == primary)
    }
}
