// SPDX-License-Identifier: MIT
// Logs at the end of a process whether any objects were left on its loops. Main thread, after the loops have ended.

import PikoCore
import PikoEngine

/// Reports the final counters of all loops.
package enum ShutdownReport {
    /// Logs the sums: at the info level if all counters are zero, as an error if something leaked.
    package static func write(_ counts: [EngineCounts], to log: Log) {
        let leaked = counts.contains { $0 != EngineCounts() }
        let fields = { (line: inout LogLine) in
            line.add("connections", counts.reduce(0) { $0 + $1.connections })
            line.add("streams", counts.reduce(0) { $0 + $1.streams })
            line.add("sessions", counts.reduce(0) { $0 + $1.sessions })
            line.add("flows", counts.reduce(0) { $0 + $1.flows })
            line.add("buffers", counts.reduce(0) { $0 + $1.buffers })
            line.add("timers", counts.reduce(0) { $0 + $1.timers })
        }
        if leaked { log.error("stopped with open resources", fields) } else { log.write(.info, .stopped, fields) }
    }
}
