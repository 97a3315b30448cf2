// SPDX-License-Identifier: MIT
// How the table of tunnels reports changed endpoints. No loops; some tests use real threads.

import Dispatch
import PikoCore
import Synchronization
import Testing

@testable import PikoControl

@Suite struct TunnelRegistryChangesTests {
    private func opened(_ registry: TunnelRegistry, _ endpoint: String) throws -> TunnelID {
        let id = try #require(registry.reserve().id)
        registry.open(id, endpoint: endpoint)
        return id
    }

    @Test(
        "changes: the watcher is called for the first change after each read, and gets current counts"
    )
    func coalesced() throws {
        let registry = TunnelRegistry(loops: 2, limit: 0)
        let calls = Atomic<Int>(0)
        registry.watch { calls.add(1, ordering: .relaxed) }
        let first = try opened(registry, "a")
        _ = try opened(registry, "a")
        _ = try opened(registry, "b")
        #expect(calls.load(ordering: .relaxed) == 1)
        #expect(registry.takeChanges() == ["a": 2, "b": 1])
        #expect(registry.takeChanges() == [:])
        registry.retire(first)
        registry.leave(first)
        #expect(calls.load(ordering: .relaxed) == 2)
        #expect(registry.takeChanges() == ["a": 1])
        registry.leave(first)
        #expect(calls.load(ordering: .relaxed) == 2, "what was not listed any more is no change")
    }

    @Test("changes: tunnels from before the watcher was set count as changes; an empty place does not")
    func before() throws {
        let registry = TunnelRegistry(loops: 1, limit: 0)
        _ = try opened(registry, "a")
        registry.leave(try #require(registry.reserve().id))
        let calls = Atomic<Int>(0)
        registry.watch { calls.add(1, ordering: .relaxed) }
        #expect(calls.load(ordering: .relaxed) == 1)
        #expect(registry.takeChanges() == ["a": 1])
    }

    @Test("changes: the watcher may read the changes at once, because no lock is held")
    func inside() throws {
        let registry = TunnelRegistry(loops: 1, limit: 0)
        let seen = Mutex<[String: Int]>([:])
        registry.watch { [unowned registry] in
            let changes = registry.takeChanges()
            seen.withLock { $0.merge(changes) { _, new in new } }
        }
        DispatchQueue.concurrentPerform(iterations: 4) { thread in
            for number in 0..<500 {
                guard let id = registry.reserve().id else { continue }
                registry.open(id, endpoint: "e\(number % 50)")
                if thread % 2 == 0 { registry.leave(id) }
            }
        }
        seen.withLock { $0.merge(registry.takeChanges()) { _, new in new } }
        // Batches of several threads may be merged in any order, so only the keys can be compared, not the counts.
        #expect(seen.withLock { Set($0.keys) } == Set(registry.listeners.keys))
    }
}

extension TunnelRegistry.Reservation {
    fileprivate var id: TunnelID? { if case .reserved(let id, _) = self { id } else { nil } }
}
