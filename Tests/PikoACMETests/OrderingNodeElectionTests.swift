// SPDX-License-Identifier: MIT
// Who orders a certificate, how often and when. Values only: the cluster is simulated (SimulatedCluster).

import TestSupport
import Testing

@testable import PikoACME
@testable import PikoCore

struct OrderElectionTests {
    private static let start = WallTime(unixSeconds: 1_800_000_000)

    @Test("ten members that start at once order one certificate")
    func together() {
        var cluster = SimulatedCluster(10)
        cluster.run(seconds: 60)
        #expect(cluster.begun.count == 1 && cluster.issued.count == 1)
        #expect(cluster.members.indices.allSatisfy { cluster.isValid("a.example", at: $0) })
    }

    @Test("if the member that orders dies, one other takes over; if it is stopped, at once")
    func death() {
        for isPolite in [false, true] {
            var cluster = SimulatedCluster(3)
            cluster.run(seconds: 3)
            let first = cluster.begun
            if isPolite { cluster.restart(first[0], politely: true) }
            cluster.members[first[0]].isAlive = false
            cluster.run(seconds: isPolite ? 12 : 60)
            #expect(first.count == 1 && cluster.begun.count == 2 && cluster.issued.count == 1, "\(isPolite)")
        }
    }

    @Test("a member goes on with its order at once when it starts again", arguments: [1, 3], [false, true])
    func cutOff(count: Int, isPolite: Bool) {
        var cluster = SimulatedCluster(count)
        cluster.run(seconds: 5)
        cluster.restart(cluster.begun[0], politely: isPolite)
        cluster.run(seconds: 13)
        #expect(cluster.begun.count == 2 && cluster.issued.count == 1)
    }

    @Test("two halves of a split order twice, and nothing more when they meet again")
    func split() {
        var cluster = SimulatedCluster(10)
        for index in 0..<5 { cluster.members[index].half = 1 }
        cluster.run(seconds: 60)
        #expect(cluster.begun.count == 2 && cluster.issued.count == 2)
        for index in 0..<5 { cluster.members[index].half = 0 }
        cluster.run(seconds: 120)
        #expect(cluster.begun.count == 2)
    }

    @Test("slow gossip does not make everybody order")
    func slow() {
        var cluster = SimulatedCluster(10)
        cluster.gossip = 3000
        cluster.run(seconds: 120)
        #expect(cluster.begun.count <= 3 && cluster.issued.count == 1, "\(cluster.begun)")
    }

    @Test("certificates for 6, 45, 64 and 90 days are renewed after two thirds, or when the authority says")
    func renewal() {
        for days: UInt64 in [6, 45, 64, 90] {
            let validity = ValidityPeriod(start: Self.start, end: Self.start + .days(days))
            func step(_ hour: UInt64, _ orderState: SharedOrderState) -> OrderingNodeElection.NextAction {
                var plan = OrderingNodeElection(member: "a", jitter: 0)
                let known = OrderingNodeElection.ElectionInput(
                    validity: validity, orderState: orderState, version: 1, isWanted: true)
                return plan.decideNextAction(for: "x", status: known, now: Self.start + .hours(hour), clock: 0)
            }
            var orderState = SharedOrderState()
            #expect(step(0, orderState) == .queryRenewalInfo)
            orderState.nextQuery = .distantFuture
            #expect(
                step(days * 16 - 1, orderState) == .nothing && step(days * 16, orderState) == .claim, "\(days) days")
            orderState.renewal = Self.start + .days(1)
            #expect(step(23, orderState) == .nothing && step(24, orderState) == .claim)
            orderState.renewal = validity.end
            #expect(step(days * 20, orderState) == .claim, "advice that leaves no time for failures does not count")
        }
    }

    @Test(
        "failures are tried again after 1, 10 and 100 minutes, then twice a day, and not before the authority permits it"
    )
    func failures() {
        var known = OrderingNodeElection.ElectionInput(
            validity: nil, orderState: SharedOrderState(), version: 1, isWanted: true)
        func pause() -> UInt64 { (known.nextTry(now: Self.start) - Self.start).wholeSeconds }
        known.orderState.failed = Self.start
        let pauses = (1...5).map { (failures: UInt64) in
            known.orderState.failures = failures
            return pause()
        }
        #expect(pauses == [60, 600, 6000, 43_200, 43_200])
        known.validity = ValidityPeriod(start: Self.start, end: Self.start + .days(6))
        #expect(pause() == 21_600, "a certificate for six days cannot wait for a day")
        known.orderState.pausedUntil = Self.start + .days(30)
        #expect(pause() == 30 * 86_400)
    }

    @Test("notes keep their values as text, and unknown fields of newer versions are skipped")
    func orderState() {
        var orderState = SharedOrderState()
        orderState.member = "a1"
        (orderState.heartbeat, orderState.wanted, orderState.begun, orderState.failures, orderState.cut) = (
            1, 2, 3, 4, 1
        )
        (orderState.failed, orderState.pausedUntil, orderState.renewal, orderState.nextQuery) = (5, 6, 7, 8)
        (orderState.reason, orderState.refused, orderState.issued) = ("port 80: closed = bad ü", [9, 10], [11])
        #expect(
            SharedOrderState(orderState.text) == orderState
                && SharedOrderState("new=1 " + orderState.text + " x") == orderState)
        #expect(!SharedOrderState().text.isEmpty, "an empty value would take the entry back")
    }

    @Test("each endpoint has a certificate of its own, or a wildcard; names that piko made up have none")
    func names() {
        let single = CertificateNameMapper(
            domains: ["Piko.example.com"], hosts: ["shop.example.org"], hasWildcards: false)
        #expect(single.preordered == ["piko.example.com"])
        #expect(single.certificateName(for: "My-App.piko.example.com") == "my-app.piko.example.com")
        #expect(single.certificateName(for: "shop.example.org") == "shop.example.org")
        for host in [
            "brave-otter-427.piko.example.com", "a.b.piko.example.com", "example.com", "a_b.piko.example.com",
            "-a.piko.example.com", ".piko.example.com", "127.0.0.1", "x.example.org", "",
        ] {
            #expect(single.certificateName(for: host) == nil, "\(host)")
        }
        #expect(
            single.countsTowardWeeklyLimit("my-app.piko.example.com")
                && !single.countsTowardWeeklyLimit("piko.example.com"))
        #expect(single.certificateName(for: "web.piko.example.com.:80") == "web.piko.example.com")
        #expect(single.isManagedHostName("a.b.piko.example.com") && !single.isManagedHostName("notpiko.example.com"))
        let wildcard = CertificateNameMapper(domains: ["piko.example.com"], hasWildcards: true)
        for host in ["piko.example.com", "my-app.piko.example.com", "brave-otter-427.piko.example.com"] {
            #expect(wildcard.certificateName(for: host) == "*.piko.example.com")
        }
        #expect(
            CertificateNameMapper.subjectAlternativeNames(in: "*.piko.example.com") == [
                "piko.example.com", "*.piko.example.com",
            ])
        #expect((0..<100).allSatisfy { _ in EndpointName.isRandom(EndpointName.random()) })
    }

    @Test("an authority's times and its advice when to renew are understood")
    func advice() {
        func window(_ start: String, to end: String = "2026-12-21T13:00:00Z") -> Range<WallTime>? {
            AcmeResponseBody.RenewalWindow(start: start, end: end).times
        }
        #expect(window("2000-02-29T12:00:00Z")?.lowerBound == 951_825_600)
        #expect(window("2000-02-29T13:00:00.123456789+01:00")?.lowerBound == 951_825_600)
        #expect(TimestampParser.parseRetryAfter("Sun, 06 Nov 1994 08:49:37 GMT", now: 784_111_770) == .seconds(7))
        #expect(TimestampParser.parseRetryAfter("21600", now: 0) == .hours(6))
        let invalid = ["1969-01-01T00:00:00Z", "2026-13-21T11:00:00Z", "2026-12-21T25:00:00Z", "2026-12-21T11:00:00"]
        for text in invalid + [""] {
            #expect(window(text) == nil && TimestampParser.parseRetryAfter(text, now: 0) == nil, "\(text)")
        }
        var answer = AcmeResponse(status: 200)
        answer.renewalWindow = window("2026-12-21T11:00:00Z")
        answer.retryAfter = "1"
        let noon = window("2026-12-21T12:00:00Z")?.lowerBound ?? 0
        let advice = ARIRenewalSchedule(answer, old: 0, share: 0.5, now: noon)
        #expect(advice?.renewal == noon && advice?.next == noon + .minutes(1))
        #expect(
            ARIRenewalSchedule(answer, old: noon + .seconds(5), share: 0.5, now: noon)?.renewal == noon + .seconds(5))
        answer.renewalWindow = window("2026-12-21T11:00:00Z", to: "2026-12-21T11:00:00Z")
        #expect(ARIRenewalSchedule(answer, old: 0, share: 0.5, now: noon) == nil)
    }
}
