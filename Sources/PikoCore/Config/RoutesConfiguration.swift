// SPDX-License-Identifier: MIT
// The flags of `piko server routes`.

public struct RoutesConfiguration: Equatable, Sendable {
    public var server = StatusConfiguration()
    /// The route to release. Empty: the command lists the routes.
    public var release = ""

    public init() {}

    public static var keys: [ConfigurationKey<Self>] {
        let release = ConfigurationKey(
            "release", \Self.release, ValueType<String>.servedEndpoint,
            """
            End the 502s of this path route now, on all nodes. Use it after you rename or remove a route. Works only \
            if the server has admin.auth or admin.allow.
            """)
        return [release] + StatusConfiguration.keys.filter { $0.path != "forward" }.under("", \.server)
    }
}
