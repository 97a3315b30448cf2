// SPDX-License-Identifier: MIT
// Owners share a limit: the one with the most gives way.

import TestSupport
import Testing

@testable import PikoCore

@Suite(.blocking) struct ShareTests {
    private static let owners = ["a", "b", "c", "d"].map { FairShareOwner(tenant: $0) }

    @Test func theOwnerIsTheTenantOrTheSubjectOrTheKeyOfADevice() {
        func owner(_ subject: String, key: String? = nil, tenant: String = "") -> FairShareOwner {
            var bearer = TokenIdentifiers()
            (bearer.subject, bearer.key) = (subject, key)
            return FairShareOwner(tenant: tenant, bearer: bearer)
        }
        #expect(owner("x", tenant: "a") == owner("y", key: "k", tenant: "a") && owner("a") != Self.owners[0])
        #expect(owner("x", key: "k") == owner("y", key: "k") && owner("x") != owner("y"))
        #expect(FairShareOwner(tenant: "") == .unknown)
        #expect(EndpointGossipAttribute(text: EndpointGossipAttribute.owner(owner("x")).text) == .owner(owner("x")))
    }

    @Test func aLedgerDisplacesTheOwnerWithTheMostAndOnlyIfThatIsFairer() {
        var (ledger, model) = (FairShareLimiter<Int>(), [Int: FairShareOwner]())
        var random = SeededRandomGenerator(seed: 1)
        for item in 0..<3_000 {
            if item % 3 == 0, let old = model.keys.sorted().randomElement(using: &random) {
                ledger.remove(old)
                model[old] = nil
            }
            let owner = Self.owners[item % 5 == 0 ? Int.random(in: 0..<4, using: &random) : item / 300 % 4]
            let counts = Dictionary(grouping: model.values, by: \.self).mapValues(\.count)
            let (own, most) = (counts[owner] ?? 0, counts.values.max() ?? 0)
            let admission = ledger.admit(item, of: owner, limit: 20)
            switch admission {
            case .added: #expect(model.count < 20)
            case .refused: #expect(model.count == 20 && most <= own + 1)
            case .displaced(let other):
                #expect(model.count == 20 && most > own + 1)
                #expect(model.removeValue(forKey: other).flatMap { counts[$0] } == most)
            }
            if admission != .refused { model[item] = owner }
            #expect(Set(ledger.all) == Set(model.keys))
        }
    }

    @Test func idleConnectionsOfTheLargestOwnerAreShedFirstAndThenItsNewest() {
        func plan(_ rows: [(owner: Int, isIdle: Bool)], excess: Int) -> LoadSheddingDecision {
            let candidates = rows.enumerated().map {
                ShedCandidate(
                    id: ObjectIdentifier(Self.self), owner: Self.owners[$1.owner], isIdle: $1.isIdle,
                    beganAt: .at($0))
            }
            return LoadSheddingDecision(candidates, excess: excess)
        }
        let noisy = plan([(0, false), (0, true), (0, true), (0, false), (0, false), (1, true)], excess: 3)
        #expect(noisy.victims.map(\.beganAt) == [1, 2, 4] && noisy.largest == [Self.owners[0]])
        #expect(plan([(0, false), (1, false), (2, false)], excess: 1).victims.map(\.beganAt) == [2])
        #expect(plan([(0, false)], excess: 5).victims.count == 1 && plan([(0, false)], excess: 0).victims.isEmpty)
    }

}
