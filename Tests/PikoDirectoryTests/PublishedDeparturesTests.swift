// SPDX-License-Identifier: MIT
// How often departures and reports are gossiped.

import TestSupport
import Testing

@testable import PikoCore
@testable import PikoDirectory

@Suite struct PublishedDeparturesTests {
    private var cluster = DirectoryCluster(size: 10)

    private mutating func connectAndStop(_ name: String) {
        for node in ["n4", "n7"] { cluster.connect(FleetAgent(id: name), at: name, to: node) }
        cluster.disconnect(name)
    }

    @Test mutating func aDepartureIsSentOnceOutlivesItsNodesAndReachesALaterOne() {
        connectAndStop("db")
        let status = EndpointStatus(.offline, reason: "the agent was stopped", since: cluster.now)
        cluster.run(seconds: 60)
        #expect(cluster.sentKeys == 1)

        cluster.kill("n4")
        cluster.kill("n7")
        cluster.join("later")
        cluster.run(seconds: 60)
        #expect(cluster.sentKeys == 2)
        #expect(cluster.nodes.values.allSatisfy { $0.status(of: "db") == status })
    }

    @Test mutating func theKeyIsDeletedWhenTheAgentReturnsOrIsForgotten() {
        connectAndStop("db")
        connectAndStop("web")
        cluster.run(seconds: 20)
        cluster.connect(FleetAgent(id: "db"), at: "db", to: "n1")
        cluster.run(seconds: 1)
        #expect(cluster.keys.values.flatMap(\.keys) == ["web"])

        cluster.now = cluster.now + EndpointDirectory.memory
        cluster.run(seconds: 20)
        #expect(cluster.keys.values.flatMap(\.keys) == [] && cluster.sentKeys == 2)
        #expect(cluster.nodes.values.allSatisfy { $0.stateCounts == [.online: 1] })
    }

    @Test mutating func everyNodeNoticesASecondLossAtAnEndpoint() {
        let start = cluster.now - .seconds(1)
        for isRepeated in [false, true] {
            cluster.connect(FleetAgent(id: "1"), at: "db", to: isRepeated ? "n1" : "n2")
            cluster.connect(FleetAgent(id: "1"), at: "db", to: isRepeated ? "n3" : "n4")
            cluster.run(seconds: 5)
            cluster.disconnect("1")
            cluster.run(seconds: 5)
            #expect(cluster.nodes.values.allSatisfy { $0.hasLostAgentsRepeatedly("db", since: start) == isRepeated })
        }
    }

    @Test mutating func manyDeparturesArePacedAndStillSentOnce() {
        for number in 0..<720 { connectAndStop("\(number)") }
        cluster.run(seconds: 1)
        #expect(cluster.sentKeys == 120)
        cluster.run(seconds: 30)
        #expect(cluster.sentKeys == 720)
    }

    @Test mutating func gossipedReportsHaveNoOutages() throws {
        connectAndStop("db")
        let report = try #require(cluster.nodes["n4"]).makeGossipReport(now: cluster.now)
        #expect(report.offline?.map(\.endpoints) == [["db"]])
        #expect(report.withoutOutages.offline == nil)
    }

    @Test(arguments: [(3, [0, 1, 2, 3, 4, 14]), (10, [0, 1, 7, 17]), (100, [0, 1, 9, 19])])
    func aLargeClusterCollectsTheChangesOfAReport(nodes: Int, expected: [Int]) {
        var pacer = ReportPacer()
        let sent = (0..<20).filter {
            pacer.tick(hasChanged: $0 < 5, isUrgent: false, nodeCount: nodes, now: .at($0 * 1000))
        }
        #expect(sent == expected)
    }
}
