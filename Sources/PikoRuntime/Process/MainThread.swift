// SPDX-License-Identifier: MIT
// Lets the main thread wait for signals, or for the loops to finish draining. Any thread may wake it.

import Dispatch
import PikoCore
import PikoEngine
import Synchronization

/// Wakes the main thread and tells it why.
package final class MainThread: Sendable {
    private struct Job: Sendable {
        let run: @Sendable () -> Void
    }

    private let semaphore = DispatchSemaphore(value: 0)
    private let signals = Atomic<Int>(0)
    private let interrupts = Atomic<Int>(0)
    private let hangups = Atomic<Int>(0)
    private let failure = Atomic<Bool>(false)
    private let job = Mutex<Job?>(nil)

    package init() {}

    /// Wakes the waiting thread, which then checks its condition again. Any thread.
    package func wake() { semaphore.signal() }

    /// Lets the thread run a blocking job during its next `wait`. Replaces a job that has not begun. Any thread.
    func runSoon(_ job: @escaping @Sendable () -> Void) {
        self.job.withLock { $0 = Job(run: job) }
        wake()
    }

    /// Reports a SIGTERM or SIGINT. Any thread.
    package func signalled() {
        signals.add(1, ordering: .sequentiallyConsistent)
        wake()
    }

    /// Reports a SIGINT, which also counts as a signal. Any thread.
    package func interrupted() {
        interrupts.add(1, ordering: .sequentiallyConsistent)
        signalled()
    }

    /// Reports a SIGHUP. Any thread.
    package func hungUp() {
        hangups.add(1, ordering: .sequentiallyConsistent)
        wake()
    }

    /// Reports that the process cannot continue. Any thread.
    package func fail() {
        failure.store(true, ordering: .sequentiallyConsistent)
        wake()
    }

    package var hasFailed: Bool { failure.load(ordering: .sequentiallyConsistent) }
    /// Whether a SIGINT has arrived: somebody is waiting for the process to end.
    var wasInterrupted: Bool { interrupts.load(ordering: .sequentiallyConsistent) > 0 }
    var hangupCount: Int { hangups.load(ordering: .sequentiallyConsistent) }
    package var signalCount: Int { signals.load(ordering: .sequentiallyConsistent) }

    /// Waits until another thread calls `wake`, at most for `timeout`.
    package func rest(atMost timeout: TimeAmount) { _ = semaphore.wait(timeout: Self.deadline(after: timeout)) }

    /// Returns the time at which a stop begins, once the loops' clocks have passed it. They count whole milliseconds
    /// and may lag by one, so a request that follows the "stopping" line could otherwise count as earlier work.
    package func beginStop() -> Deadline {
        let began = Deadline.now
        while Deadline.now <= began + .milliseconds(1) { rest(atMost: .milliseconds(1)) }
        return began
    }

    private static func deadline(after timeout: TimeAmount) -> DispatchTime {
        .now() + .milliseconds(Int(clamping: timeout.milliseconds))
    }

    /// Waits until `isOver` returns true, or until the optional timeout. Returns the last result of
    /// `isOver`.
    package func wait(atMost timeout: TimeAmount? = nil, until isOver: () -> Bool) -> Bool {
        let deadline = timeout.map(Self.deadline) ?? .distantFuture
        while !isOver() {
            job.withLock { $0.take() }?.run()
            if semaphore.wait(timeout: deadline) == .timedOut { return isOver() }
        }
        return true
    }
}
