// SPDX-License-Identifier: MIT
// Lets the main thread wait for signals, or for the loops to finish draining. Any thread may wake it.

import Dispatch
import PikoEngine
import Synchronization

/// Wakes the main thread and tells it why.
package final class MainThread: Sendable {
    private let semaphore = DispatchSemaphore(value: 0)
    private let signals = Atomic<Int>(0)
    private let interrupts = Atomic<Int>(0)
    private let hangups = Atomic<Int>(0)
    private let failure = Atomic<Bool>(false)

    package init() {}

    /// Wakes the waiting thread, which then checks its condition again. Any thread.
    package func wake() { semaphore.signal() }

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

    /// Waits until another thread calls `wake`, at most this many milliseconds.
    package func rest(atMost milliseconds: Int) { _ = semaphore.wait(timeout: .now() + .milliseconds(milliseconds)) }

    /// Waits until `isOver` returns true, or until the optional timeout in milliseconds. Returns the last result of
    /// `isOver`.
    package func wait(atMost milliseconds: UInt64? = nil, until isOver: () -> Bool) -> Bool {
        let deadline = milliseconds.map { DispatchTime.now() + .milliseconds(Int(clamping: $0)) } ?? .distantFuture
        while !isOver() {
            if semaphore.wait(timeout: deadline) == .timedOut { return isOver() }
        }
        return true
    }
}
