// SPDX-License-Identifier: MIT
// For how long a node remembers who was connected. The clock is simulated, so an hour takes no time.

import PikoCore
import TestSupport
import Testing

@testable import PikoCluster
@testable import PikoControl
@testable import PikoRuntime
@testable import TestSupport

@Suite struct AgentMemoryTests {
    @Test("devices are remembered for more than a year, others for a month")
    func memory() throws {
        let memory = AgentMemory(localID: "a", table: NodeTable(log: Log(sink: LoggingCapture().sink())))
        for isDevice in [true, false] {
            var row = AgentRow(endpoint: "web")
            (row.name, row.key) = ("\(isDevice)", "token-abc")
            memory.note(row, isDevice: isDevice, isOpen: false, end: .distantFuture)
        }
        let days = memory.table.entries(of: AgentMemory.kind).map {
            ($0.expiry.wholeUnixSeconds - $0.version / 1_000_000 + 3600) / 86_400
        }
        #expect(days == [30, 400])
    }

    @Test("an endpoint without an agent is remembered for an hour, which begins again when an agent returns and goes")
    func endpoints() {
        let memory = AgentMemory(localID: "a", table: NodeTable(log: Log(sink: LoggingCapture().sink())))
        func lost(serving names: Set<String>, now: WallTime) -> [String: WallTime] {
            for name in ["web", "db"] { memory.record(name, isServed: names.contains(name), now: now) }
            memory.expireLost(now: now)
            return memory.lost
        }
        #expect(lost(serving: ["web", "db"], now: 0).isEmpty)
        #expect(lost(serving: ["db"], now: 10) == ["web": 10])
        #expect(lost(serving: ["db"], now: 3609) == ["web": 10])
        #expect(lost(serving: ["db"], now: 3610).isEmpty)
        #expect(lost(serving: ["web"], now: 3620) == ["db": 3620])
        #expect(lost(serving: ["web", "db"], now: 3630).isEmpty)
        #expect(lost(serving: ["web"], now: 7000) == ["db": 7000])
        #expect(lost(serving: ["web"], now: 7700) == ["db": 7000])
    }

    @Test("a request waits for an agent that has just left, even before its loss is recorded")
    func justLost() throws {
        try NodeStage.run(log: Log(sink: LoggingCapture().sink())) { stage in
            let agents = stage.node.agents
            #expect(!agents.mayReturn("web", within: 10_000, on: stage.node))
            agents.record("web", isServed: true, now: 0)
            #expect(agents.mayReturn("web", within: 10_000, on: stage.node))
        }
    }
}
