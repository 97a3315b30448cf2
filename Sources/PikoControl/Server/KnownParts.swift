// SPDX-License-Identifier: MIT
// The parts of endpoints that have agents of their own, such as shop/api. All nodes remember them, also over a restart:
// while the agent of a part is away, its requests must not go to the rest of the endpoint.

import PikoCluster
import PikoCore
import PikoRuntime

extension ServerNode {
    /// Seconds for which a part without an agent is remembered: as long as it had one, within these limits. So a trial
    /// is soon forgotten, and a service that has run for weeks is not.
    private static let partMemory: ClosedRange<UInt64> = 60...7 * 86_400
    /// Seconds before its end when the entry of a part that has an agent is written again.
    private static let renewal: UInt64 = 86_400

    func watchParts() {
        let read = { @Sendable [weak table, sites] (names: [String]) in
            // Under the lock of the sites, so that the later of two concurrent changes is applied last.
            for name in names {
                sites.change { $0.set(name, hadAgent: table?.version(of: TableEntry.parts, name) != nil) }
            }
        }
        table.watch(TableEntry.parts) { [weak self] names in
            read(names)
            // An agent that stays for weeks changes nothing that would renew its entry.
            for name in names where self?.table[TableEntry.parts, name] == nil { self?.notePart(name, isNews: false) }
        }
        read(table.entries(of: TableEntry.parts).map(\.name))
    }

    /// An agent, here or at another node, has opened or closed a tunnel. Nodes without gossip keys share no table, so
    /// each writes down what it sees.
    /// - Parameter isNews: otherwise its entry has ended, which only matters while there is an agent.
    func notePart(_ endpoint: String, isNews: Bool = true) {
        guard !EndpointName.part(endpoint).isEmpty else { return }
        let (now, isServed) = (WallTime.now.wholeUnixSeconds, cluster.isServed(endpoint))
        let entry = table[TableEntry.parts, endpoint]
        guard isServed || isNews && entry != nil else { return }
        // The value is when its first agent came, in seconds since 1970.
        let first = entry.flatMap { UInt64($0.value) } ?? (isNews ? now : now - Self.partMemory.upperBound)
        let lived = now > first ? now - first : 0
        let memory = isServed ? Self.partMemory.upperBound : min(max(lived, 60), Self.partMemory.upperBound)
        if isServed, let entry, entry.end > now + memory - Self.renewal { return }
        guard agents.hasRoom(TableEntry.parts, endpoint, for: endpoint) else { return }
        do throws(TableFault) {
            try table.write(TableEntry.parts, endpoint, value: String(first), end: now + memory)
        } catch {
            log.error("the shared table has no room for an endpoint") { $0.add("endpoint_id", endpoint) }
        }
    }
}
