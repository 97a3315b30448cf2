// SPDX-License-Identifier: MIT
// The flags that select the configuration file, or only check it. All commands with a configuration file have them;
// they cannot be set in the file itself.

import PikoCore

public struct FileOptions: Equatable, Sendable {
    /// Empty: no file.
    public var path = ""
    public var expandEnv = false
    public var check = false
    public var checkStart = false
    public var watch = false

    public init() {}

    /// Whether the command only checks its configuration.
    public var isOnlyChecked: Bool { check || checkStart }

    public static var keys: [ConfigurationKey<Self>] {
        [
            .init("path", \.path, .path, "YAML configuration file. Flags override it."),
            .init(
                "expand_env", \.expandEnv, .boolean,
                """
                Expand variables in the file: $NAME, ${NAME:-default}. If NAME is unset or empty, $NAME expands to \
                the content of the file that NAME_FILE names.
                """),
            .init(
                "check", \.check, .boolean,
                "Validate the configuration and the files that it names, then exit with status 0 or 1."),
            .init(
                "check_start", \.checkStart, .boolean,
                """
                Run the checks of a start on this machine, including ports and state_dir, then exit. Unlike \
                --config.check, accept a public port that denies all clients, and similar mistakes. \
                The systemd services run this check before a reload.
                """),
            .init("watch", \.watch, .boolean, "Reload the file when it changes, as after SIGHUP."),
        ]
    }
}
