// SPDX-License-Identifier: MIT
// The flags of `piko server routes`.

import PikoCore

public struct RoutesCommandConfiguration: Equatable, Sendable {
    public var server = StatusConfiguration()
    /// The route to release. Empty: the command lists the routes.
    public var release = ""

    public init() {}

    public static var keys: [ConfigurationKey<Self>] {
        let release = ConfigurationKey(
            "release", \Self.release, ValueType<String>.servedEndpoint,
            """
            Release a path route that has no agent, such as shop/old, on all nodes. Its requests then go to the agent \
            of shop instead of getting a 502, unless an access rule restricts the route. Works only if the server has \
            secret_file, admin.auth or admin.allow.
            """)
        return [release] + StatusConfiguration.keys.filter { $0.path != "forward" }.under("", \.server)
    }
}
