// SPDX-License-Identifier: MIT
// The flags of `piko agent enable`, `disable`, `install` and `uninstall`.

import PikoCore

public struct EnableDisableFlags: Equatable, Sendable {
    /// The agent's configuration file. Empty: the files of all running and installed agents.
    public var path = ""
    /// How long the listener is enabled. Zero: without a limit.
    public var window = Duration.zero
    /// The whole agent instead of one endpoint.
    public var all = false

    public init() {}

    public static var disableKeys: [ConfigurationKey<Self>] {
        makeSharedKeys(allHelp: "Disable the whole agent, including listeners that are added later.")
    }

    private static func makeSharedKeys(allHelp: String) -> [ConfigurationKey<Self>] {
        [
            .init("all", \.all, .boolean, allHelp),
            .init(
                "config.path", \.path, .path,
                """
                Apply the command only to the agent that uses this configuration file. Default: all running and \
                installed agents on this machine.
                """),
        ]
    }

    public static var enableKeys: [ConfigurationKey<Self>] {
        let duration = ValueType<Duration>.positiveDuration
        // The help shows no default, because 0 is not a valid value.
        let type = ValueType<Duration>(
            duration.placeholder, duration.expected, read: { duration.read([$0]) }, write: { _ in "" })
        let help = "Enable the listener for this long, such as 2h, then disable it. A reboot disables it early."
        return makeSharedKeys(allHelp: "Undo 'disable --all'. A listener that is disabled by itself stays disabled.")
            + [ConfigurationKey("for", \Self.window, type, help)]
    }
}

public struct InstallFlags: Equatable, Sendable {
    /// The keys or sections that the installed service loses, in the spelling of a file or of a flag.
    private var unset: [String] = []

    public init() {}

    public static var keys: [ConfigurationKey<Self>] {
        [
            .init(
                "unset", \.unset, .texts.neverEmpty("the name of a key"),
                "Drop these keys or sections of the installed service, such as grace_period or access_log.")
        ]
    }

    public func unsets(_ path: String) -> Bool { unset.contains { Self.key($0, covers: path) } }

    /// Throws for a key that does not exist, or that a flag sets.
    public func check(among paths: [String], named: [String]) throws(ConfigurationError) {
        for key in unset {
            guard paths.contains(where: { Self.key(key, covers: $0) }),
                !Self.fixedKeys.contains(Self.spelledAsInFile(key))
            else {
                throw .expected("an optional key, such as grace_period", at: "--unset", got: key)
            }
            if named.contains(where: { $0 == Self.spelledAsInFile(key) }) {
                throw .expected("a key that this command does not set", at: "--unset", got: key)
            }
        }
    }

    private static let fixedKeys: Set<String> = ["listeners", "ports", "endpoint_id", "addr", "protocol"]

    private static func key(_ key: String, covers path: String) -> Bool {
        "\(path).".hasPrefix("\(spelledAsInFile(key)).")
    }

    private static func spelledAsInFile(_ key: String) -> String { String(key.map { $0 == "-" ? "_" : $0 }) }
}

public struct UninstallFlags: Equatable, Sendable {
    public var purge = false

    public init() {}

    public static var keys: [ConfigurationKey<Self>] {
        [
            .init(
                "purge", \.purge, .boolean,
                "For a device of a fleet: also delete its saved token or device id. A reinstall then gets a new name.")
        ]
    }
}
