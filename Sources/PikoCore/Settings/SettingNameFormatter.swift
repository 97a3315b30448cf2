// SPDX-License-Identifier: MIT
// Spells a setting in hints as the user would write it: as a key of the file, or as a flag. A plain value.

public struct SettingNameFormatter: Sendable {
    private let hasFile: Bool
    private let flags: Set<String>
    private let variables: [String: String]
    /// Which environment variable has a token that is not used, and why.
    public let ignoredToken: String?
    /// Where the server, the token and the trust of an agent or a forward came from.
    public var choice: ServerChoice?

    /// - Parameters:
    ///   - hasFile: whether the command was started with a configuration file.
    ///   - flags: the paths of the keys that were given as flags.
    ///   - variables: the names of the environment variables that have set keys, by path.
    public init(hasFile: Bool, flags: [String] = [], variables: [String: String] = [:], ignoredToken: String? = nil) {
        self.hasFile = hasFile
        self.flags = Set(flags)
        self.variables = variables
        self.ignoredToken = ignoredToken
    }

    /// Returns the name of a key: "connect.url" in a file, or "--connect.url".
    public subscript(path: String) -> String {
        variables[path] ?? (hasFile && !flags.contains(path) ? path : Self.flagName(path))
    }

    /// Returns the flag of a key: "--proxy.bind-addr" for "proxy.bind_addr".
    public static func flagName(_ path: String) -> String { "--" + String(path.map { $0 == "_" ? "-" : $0 }) }
}
