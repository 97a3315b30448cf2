// SPDX-License-Identifier: MIT
// The configuration and keys of `piko forward list`.

import PikoCore

public struct ForwardListConfiguration: Equatable, Sendable {
    public var forward = ForwardConfiguration()
    public var output = StatusFormat.table

    public init() {}

    /// The command accepts a forward's configuration file, to get the server's URL and the token from it.
    public static var fileKeys: [ConfigurationKey<Self>] { ForwardConfiguration.keys.under("", \Self.forward) }

    public static var flags: [ConfigurationKey<Self>] {
        let output = ConfigurationKey("output", \Self.output, .word("FORMAT"), "Output format: table, yaml or json.")
        return [output.short("-o")]
            + fileKeys.filter { $0.path.hasPrefix("connect.") && $0.path != "connect.resume" || $0.path == "insecure" }
    }
}
