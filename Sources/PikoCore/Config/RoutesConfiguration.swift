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
            "Remove a path route that has no agent. For shop/old, requests for /old then go to the agent of shop.")
        return [release] + StatusConfiguration.keys.filter { $0.path != "forward" }.under("", \.server)
    }
}
