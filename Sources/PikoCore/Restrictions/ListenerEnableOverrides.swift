// SPDX-License-Identifier: MIT
// What `piko agent enable` and `disable` have set: the content of the switch file beside an agent's configuration.
// Pure: the caller reads the file and the clocks.

/// A moment, measured by a machine's wall clock and by its uptime.
public struct WallTimeAndUptime: Equatable, Sendable {
    /// The wall clock can be wrong, and it can jump.
    public var wall: WallTime
    /// Changes with each boot. Empty if unknown.
    public var bootID: String
    /// The time since that boot, including suspend.
    public var uptime: TimeAmount

    public init(wall: WallTime, bootID: String, uptime: TimeAmount) {
        self.wall = wall
        self.bootID = bootID
        self.uptime = uptime
    }

    public func adding(_ time: TimeAmount) -> Self {
        let end = WallTime(unixMilliseconds: (wall + time).unixMilliseconds)  // the file stores milliseconds
        return Self(wall: end, bootID: bootID, uptime: uptime + time)
    }

    /// Whether this moment is before `end` by both the wall clock and the uptime. It returns false after a reboot,
    /// because the wall clock alone is not trusted.
    public func isBefore(_ end: Self) -> Bool {
        !bootID.isEmpty && bootID == end.bootID && uptime < end.uptime && wall < end.wall
    }
}

/// The overrides of `enabled`, by `endpoint_id` as it is configured: a server can rename a device.
public struct ListenerEnableOverrides: Equatable, Sendable {
    public enum Setting: Equatable, Sendable {
        case disabled
        case enabled
        /// The listener is enabled until this time (a support window), and disabled afterwards.
        case until(WallTimeAndUptime)
    }

    private static let firstLine = "piko-switch 1"
    /// The line that `disable --all` writes.
    private static let allLine = "all listeners disabled"

    public var settings: [String: Setting] = [:]
    /// `disable --all`. It overrides the settings, and leaves them unchanged.
    public var isAllDisabled = false

    public init() {}

    /// Returns nil unless the whole text is understood.
    public init?(text: String) {
        let content = text.unicodeScalars.first == "\u{FEFF}" ? String(text.unicodeScalars.dropFirst()) : text
        let lines = content.split(whereSeparator: \.isNewline).map { $0.split(whereSeparator: \.isWhitespace) }
            .filter { $0.first.map { !$0.hasPrefix("#") } ?? false }
        guard lines.first?.joined(separator: " ") == Self.firstLine else { return nil }

        for words in lines.dropFirst() {
            if words.joined(separator: " ") == Self.allLine {
                isAllDisabled = true
                continue
            }
            guard let setting = Self.parseSetting(Array(words.dropFirst())),
                settings.updateValue(setting, forKey: String(words[0])) == nil
            else { return nil }
        }
    }

    private static func parseSetting(_ words: [Substring]) -> Setting? {
        if words == ["disabled"] { return .disabled }
        if words == ["enabled"] { return .enabled }
        guard words.count == 4, words[0] == "until", let wall = UInt64(words[1]), let uptime = UInt64(words[3]) else {
            return nil
        }
        return .until(
            WallTimeAndUptime(
                wall: WallTime(unixMilliseconds: wall), bootID: String(words[2]), uptime: .milliseconds(uptime))
        )
    }

    public var text: String {
        let lines = settings.sorted { $0.key < $1.key }.map { endpoint, setting in
            switch setting {
            case .disabled: "\(endpoint) disabled"
            case .enabled: "\(endpoint) enabled"
            case .until(let end):
                "\(endpoint) until \(end.wall.unixMilliseconds) \(end.bootID) \(end.uptime.milliseconds)"
            }
        }

        let comment = "# Written by 'piko agent enable' and 'piko agent disable'. Overrides 'enabled' of listeners."
        let head: [String] = isAllDisabled ? [comment, Self.firstLine, Self.allLine] : [comment, Self.firstLine]
        return (head + lines).map { "\($0)\n" }.joined()
    }

    /// Disables each listener that `other` disables or enables only for a limited time. It never enables a listener.
    public mutating func restrict(by other: Self) {
        if other.isAllDisabled { isAllDisabled = true }
        for (endpoint, setting) in other.settings where setting != .enabled { settings[endpoint] = .disabled }
    }

    public func effectiveStates(at now: WallTimeAndUptime) -> EffectiveListenerOverrides {
        if isAllDisabled { return .allDisabled }
        return EffectiveListenerOverrides(
            settings: settings.mapValues {
                if case .until(let end) = $0, !now.isBefore(end) { .disabled } else { $0 }
            })
    }
}

/// Which listeners are enabled at one moment.
public struct EffectiveListenerOverrides: Equatable, Sendable {
    /// nil: all listeners are disabled.
    fileprivate let settings: [String: ListenerEnableOverrides.Setting]?

    /// There is no switch file.
    public static let unset = Self(settings: [:])
    /// After `disable --all`, and while the file cannot be read.
    public static let allDisabled = Self(settings: nil)

    /// - Parameter configured: `enabled` of the listener.
    public func isEnabled(_ endpoint: String, configured: Bool) -> Bool {
        guard let settings else { return false }
        return settings[endpoint].map { $0 != .disabled } ?? configured
    }

    public var hasOpenWindow: Bool { settings?.keys.contains { supportWindowEnd(of: $0) != nil } ?? false }

    /// When the open support window of an endpoint ends.
    public func supportWindowEnd(of endpoint: String) -> WallTime? {
        if case .until(let end)? = settings?[endpoint] { end.wall } else { nil }
    }
}
