// SPDX-License-Identifier: MIT
// The trait `.blocking`, for suites that wait on sockets or compute for long.

import Dispatch
import PikoEngine
import Synchronization
import Testing

/// Runs each test off Swift's concurrency pool. That pool has one thread for each core, so blocked threads would make
/// the connections of the SDK's asynchronous tests time out.
package struct BlockingTrait: SuiteTrait, TestTrait, TestScoping {
    private static let executor = BlockingExecutor()

    package var isRecursive: Bool { true }

    package func provideScope(
        for test: Test, testCase: Test.Case?, performing function: @Sendable () async throws -> Void
    ) async throws {
        try await withTaskExecutorPreference(Self.executor) { try await function() }
    }
}

extension Trait where Self == BlockingTrait {
    package static var blocking: Self { BlockingTrait() }
}

/// Each serial queue gets a thread of its own. All are woken for a job, and the first free one takes it.
private final class BlockingExecutor: TaskExecutor {
    private let queues = (0..<EventLoop.processorCount).map { DispatchQueue(label: "blocking-tests-\($0)") }
    private let jobs = Mutex<ArraySlice<UnownedJob>>([])

    func enqueue(_ job: consuming ExecutorJob) {
        let waiting = UnownedJob(job)
        jobs.withLock { $0.append(waiting) }
        for queue in queues {
            queue.async { self.jobs.withLock { $0.popFirst() }?.runSynchronously(on: self.asUnownedTaskExecutor()) }
        }
    }
}
