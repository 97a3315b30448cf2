// SPDX-License-Identifier: MIT
// The trait `.blocking`, for suites that wait on sockets or compute for long.

import Foundation
import PikoEngine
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
private final class BlockingExecutor: TaskExecutor, @unchecked Sendable {
    private let queues = (0..<EventLoop.processorCount).map { DispatchQueue(label: "blocking-tests-\($0)") }
    // ThreadSanitizer does not recognize `Mutex` on Linux, and would report a race.
    private let lock = NSLock()
    private var jobs: ArraySlice<UnownedJob> = []

    func enqueue(_ job: consuming ExecutorJob) {
        let waiting = UnownedJob(job)
        lock.withLock { jobs.append(waiting) }
        for queue in queues {
            queue.async { [self] in
                lock.withLock { jobs.popFirst() }?.runSynchronously(on: asUnownedTaskExecutor())
            }
        }
    }
}
