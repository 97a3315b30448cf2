// SPDX-License-Identifier: MIT
// The severities of log lines, lowest first. A plain value, usable on any thread.

/// The severity of a log line. The raw value defines the order; `name` is used in the configuration and in log lines.
public enum LogLevel: UInt8, Comparable, CaseIterable, Sendable {
    case debug, info, warn, error

    public var name: String { staticName.description }

    package var staticName: StaticString {
        switch self {
        case .debug: "debug"
        case .info: "info"
        case .warn: "warn"
        case .error: "error"
        }
    }

    /// Returns nil unless `name` is one of the four lower-case names.
    public init?(name: some StringProtocol) {
        guard let level = Self.allCases.first(where: { $0.name == name }) else { return nil }
        self = level
    }

    public static func < (left: Self, right: Self) -> Bool { left.rawValue < right.rawValue }
}
