// SPDX-License-Identifier: MIT
// Detects whether the parent process has ended or the terminal of this process has closed. Any thread. SIGHUP alone
// does not tell, because it also requests a configuration reload.

import Glibc

/// The parent process and the terminal that started this process.
package struct ParentProcess: Sendable {
    private let parent = getppid()
    private let hadTerminal = ParentProcess.hasTerminal
    /// Whether the process was started with SIGHUP ignored, as nohup does. It must then outlive its parent and its
    /// terminal.
    private let isLeftAlone: Bool

    /// As they were before the process watched for SIGHUP.
    package static let atStart = ParentProcess()

    /// Create it before installing a handler for SIGHUP.
    private init() { isLeftAlone = ProcessSignals.isIgnored(SIGHUP) }

    /// Whether the parent process has ended or the terminal has closed.
    package var hasGone: Bool { !isLeftAlone && getppid() != parent || hasHungUp }

    /// Whether the terminal has closed.
    package var hasHungUp: Bool { !isLeftAlone && hadTerminal && !Self.hasTerminal }

    /// Whether the process's session has a terminal that is still open.
    private static var hasTerminal: Bool {
        let descriptor = open("/dev/tty", O_RDONLY | O_NOCTTY | O_CLOEXEC)
        if descriptor >= 0 { close(descriptor) }
        return descriptor >= 0
    }
}
