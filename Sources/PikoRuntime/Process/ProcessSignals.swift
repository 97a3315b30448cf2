// SPDX-License-Identifier: MIT
// Forwards the signals of the process to the main thread: SIGTERM and SIGINT end the process, SIGHUP
// reloads the configuration. Lives on the control loop.

import Glibc
import PikoEngine

/// Watches the signals that concern the whole process.
package final class ProcessSignals: EndingControl {
    private var watches: [SignalWatch] = []

    package convenience init(on loop: EventLoop, mainThread: MainThread) throws(EngineError) {
        let parent = ParentProcess.atStart
        try self.init([SIGTERM, SIGINT, SIGHUP], on: loop) { number in
            switch number {
            case SIGINT: mainThread.interrupted()
            // If the terminal has closed, SIGHUP ends the process, which is the signal's original meaning.
            case SIGHUP where !parent.hasHungUp: mainThread.hungUp()
            default: mainThread.signalled()
            }
        }
    }

    package init(_ numbers: [Int32], on loop: EventLoop, onSignal: @escaping (Int32) -> Void) throws(EngineError) {
        for number in numbers { watches.append(try SignalWatch(number, on: loop, onSignal: onSignal)) }
        Self.hearHangups()
    }

    /// Whether the parent process has set a signal to be ignored. Ask before anything watches it.
    package static func isIgnored(_ number: Int32) -> Bool {
        var action = sigaction()
        sigaction(number, nil, &action)
        return unsafeBitCast(action.__sigaction_handler.sa_handler, to: Int.self)
            == unsafeBitCast(SIG_IGN, to: Int.self)
    }

    /// Holds SIGHUP back until a loop watches for it: it would end a process that is still starting. A reload that is
    /// requested meanwhile follows. Call it before there are other threads.
    static func holdHangups() {
        maskHangups(SIG_BLOCK)
        _ = ParentProcess.atStart
    }

    static func hearHangups() { maskHangups(SIG_UNBLOCK) }

    private static func maskHangups(_ how: Int32) {
        var signals = sigset_t()
        sigemptyset(&signals)
        sigaddset(&signals, SIGHUP)
        pthread_sigmask(how, &signals, nil)
    }

    /// Stops watching. From now on the process ignores these signals: their default action would change the exit
    /// status.
    package func end() {
        for watch in watches { watch.cancel() }
        watches = []
        for number in [SIGTERM, SIGINT, SIGHUP] { signal(number, SIG_IGN) }
    }
}
