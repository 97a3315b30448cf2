// SPDX-License-Identifier: MIT
// The minimum log level of a subsystem. All loggers of the subsystem share it, and it can change at any time. Any
// thread.

import PikoCore
import Synchronization

/// The minimum level of one subsystem.
final class LogThreshold: Sendable {
    private let level: Atomic<UInt8>

    init(_ level: LogLevel) { self.level = Atomic(level.rawValue) }

    func admits(_ level: LogLevel) -> Bool { level.rawValue >= self.level.load(ordering: .relaxed) }

    func set(_ level: LogLevel) { self.level.store(level.rawValue, ordering: .relaxed) }
}

/// The thresholds of all subsystems. They are never removed, because there are only a few subsystems.
struct LogThresholds {
    private var configuration: LogConfiguration
    private var bySubsystem: [String: LogThreshold] = [:]

    init(_ configuration: LogConfiguration) { self.configuration = configuration }

    mutating func threshold(of subsystem: String) -> LogThreshold {
        if let known = bySubsystem[subsystem] { return known }
        let threshold = LogThreshold(level(of: subsystem))
        bySubsystem[subsystem] = threshold
        return threshold
    }

    mutating func configure(_ configuration: LogConfiguration) {
        self.configuration = configuration
        for (subsystem, threshold) in bySubsystem { threshold.set(level(of: subsystem)) }
    }

    private func level(of subsystem: String) -> LogLevel {
        configuration.subsystems.contains(subsystem) ? .debug : configuration.level
    }
}
