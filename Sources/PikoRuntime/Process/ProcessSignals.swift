// SPDX-License-Identifier: MIT
// Forwards the signals of the process to the main thread: SIGTERM and SIGINT end the process, SIGHUP
// reloads the configuration. Lives on the control loop.

import PikoEngine

/// Watches the signals that concern the whole process.
package final class ProcessSignals: EndingControl {
    private var watches: [SignalWatch] = []

    package convenience init(on loop: EventLoop, mainThread: MainThread) throws(EngineError) {
        let parent = ParentProcess.atStart
        try self.init([.terminate, .interrupt, .hangUp], on: loop) { signal in
            switch signal {
            case .interrupt: mainThread.interrupted()
            // If the terminal has closed, SIGHUP ends the process, which is the signal's original meaning.
            case .hangUp where !parent.hasHungUp: mainThread.hungUp()
            default: mainThread.signalled()
            }
        }
    }

    package init(_ signals: [ProcessSignal], on loop: EventLoop, onSignal: @escaping (ProcessSignal) -> Void)
        throws(EngineError)
    {
        for signal in signals { watches.append(try SignalWatch(signal.number, on: loop) { _ in onSignal(signal) }) }
        Self.hearHangups()
    }

    /// Whether `onSignal` is running for a signal that the kernel has sent, as for a terminal's Ctrl-C.
    package var isFromKernel: Bool { watches.contains(where: \.isFromKernel) }

    /// Holds SIGHUP back until a loop watches for it: it would end a process that is still starting. A reload that is
    /// requested meanwhile follows. Call it before there are other threads.
    static func holdHangups() {
        ProcessSignal.hangUp.block()
        _ = ParentProcess.atStart
    }

    static func hearHangups() { ProcessSignal.hangUp.unblock() }

    /// Stops watching. From now on the process ignores these signals: their default action would change the exit
    /// status.
    package func end() {
        for watch in watches { watch.cancel() }
        watches = []
    }
}
