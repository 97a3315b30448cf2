// SPDX-License-Identifier: MIT
// The memory and processor time that the system allows this process. In a container, these are the limits of its
// control group (cgroup v1 or v2), not the machine's.

import PikoEngine
import Synchronization

/// The resources that this process may use.
package struct SystemLimits: Equatable, Sendable {
    /// Bytes: the physical memory, or the lowest limit of a control group.
    package var memory: Int
    /// At least 1: the processors of the scheduler's mask, or the quota of a control group, rounded up.
    var processors: Int

    private static let latest = Mutex<SystemLimits>(
        {
            let limits = ThisProcess.limits
            return SystemLimits(memory: limits.memory, processors: limits.processors)
        }())

    /// The processors at the start of the process, and the memory as of the last `refresh`.
    package static var current: SystemLimits { latest.withLock { $0 } }

    /// Reads the memory limit again, which an operator can change while the process runs. Any thread.
    static func refresh(log: Log) {
        let limits = ThisProcess.limits
        let hasChanged: Bool = latest.withLock { latest in
            guard limits.isComplete, limits.memory != latest.memory else { return false }
            latest.memory = limits.memory
            latest.apply()
            return true
        }
        if hasChanged { log.info("memory limit changed") { $0.add("memory_bytes", limits.memory) } }
    }

    /// Passes the engine its shares of the memory.
    func apply() {
        BufferBudget.setLimit(toBytes: buffers)
        TunnelSession.limitWindows(windows)
    }
}

extension SystemLimits {
    /// Maximum number of open file descriptors.
    package static var descriptors: UInt64 { ThisProcess.maxDescriptors }

    /// What to do when there are no descriptors left.
    package static let descriptorHint =
        "raise the limit of open files (ulimit -n, or LimitNOFILE of the systemd service)"

    /// The budget in bytes for all buffers. Their hard ceiling is twice as much.
    package var buffers: Int { memory / 4 }
    /// Maximum bytes by which all receive windows can grow.
    var windows: Int { min(memory / 16, 512 << 20) }
    /// Maximum bytes that all long heads take.
    package var heads: Int { min(memory / 8, 256 << 20) }
    /// Maximum bytes of the verified tokens of clients.
    package var tokenCache: Int { min(memory / 16, 48 << 20) }
    /// Maximum bytes of the messages between nodes that are read or written at the same time.
    package var messages: Int { min(memory / 8, 64 << 20) }
}
