// SPDX-License-Identifier: MIT
// The signals that piko sends or handles, by name, because their numbers differ between systems. Any thread.

internal import CUV

public enum ProcessSignal: Sendable {
    case hangUp, interrupt, quit, terminate, kill, childEnded, user1, user2, alarm, windowChanged

    public var number: Int32 {
        switch self {
        case .hangUp: cuv_signals.hang_up
        case .interrupt: cuv_signals.interrupt
        case .quit: cuv_signals.quit
        case .terminate: cuv_signals.terminate
        case .kill: cuv_signals.kill
        case .childEnded: cuv_signals.child_ended
        case .user1: cuv_signals.user1
        case .user2: cuv_signals.user2
        case .alarm: cuv_signals.alarm
        case .windowChanged: cuv_signals.window_changed
        }
    }

    /// Whether the signal is ignored. Read it before installing a handler to learn what the parent process has set.
    public var isIgnored: Bool { cuv_signal_is_ignored(number) }

    public func restoreDefaultAction() { cuv_signal_restore_default(number) }

    /// Blocks the signal for the calling thread and the threads that it starts.
    public func block() { cuv_signal_set_blocked(number, true) }
    public func unblock() { cuv_signal_set_blocked(number, false) }
}
